"""The network between members: frames, handshakes, connections and TLS.

These files form one extension module, and are listed in dependency order.
"""

include "buffer.pyx"                 # a connection's buffer
include "tcp.pyx"                    # addresses and socket options
include "resolver.pyx"               # the thread that looks up names
include "route.pyx"                  # which address to dial next
include "openssl.pyx"                # finds the interpreter's OpenSSL
include "authorities.pyx"            # checks an open connection against new authorities
include "tls.pyx"                    # TLS contexts and connections
include "handshake.pyx"              # the frames of the handshake
include "connections.pyx"            # opens, accepts, dials and closes sockets
include "frame.pyx"                  # parses and seals frames
include "message_codec.pyx"          # encodes Raft's messages
include "peer_authentication.pyx"    # authenticates the other end
include "resp.pyx"                   # the server side of RESP2 and RESP3
include "silence.pyx"                # peers that are silent or unreachable
include "transport.pyx"              # sends and receives frames
