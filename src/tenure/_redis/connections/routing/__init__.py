"""The Cluster and Sentinel protocols, which direct clients to the right member."""
