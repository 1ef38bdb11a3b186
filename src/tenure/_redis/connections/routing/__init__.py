"""How clients find the member that serves them: the protocols of Cluster and Sentinel."""
