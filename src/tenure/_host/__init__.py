"""The compiled host: the threads that run members and connect them to disks, peers and callers."""
