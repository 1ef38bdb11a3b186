"""Which hosts belong to the cluster, where they are, and the links to them."""
