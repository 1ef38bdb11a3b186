"""Descriptions of why a peer is unreachable, keyed by `PeerInfo.trouble`."""

PEER_ERRORS = {
    "name_unknown": "the host name is unknown",
    "name_servers_silent": "the name servers are not responding",
    "refused": "nothing is listening there",
    "timed_out": "the connection timed out",
    "unreachable": "there is no route to it",
    "turned_away": "the handshake was refused",
    "broken": "the connection broke",
}
