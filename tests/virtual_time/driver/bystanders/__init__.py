"""The search "bystanders": contention must cost only those who contend."""
