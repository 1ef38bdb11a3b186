"""The compiled network layer between members: frames, handshakes, connections and TLS."""
