"""Connection and server commands, and transaction queueing.

These files form one extension module, and are included in dependency order.
"""

include "client_commands.pyx"      # CLIENT
include "authentication.pyx"       # checks passwords
include "acl.pyx"                  # ACL
include "routing_tips.pyx"         # the request and response policies of commands
include "command_docs.pyx"         # COMMAND
include "operator_commands.pyx"    # the table of administrative commands
include "info.pyx"                 # INFO
include "config_commands.pyx"      # CONFIG
include "sign_ins.pyx"             # which requests need current users
include "session.pyx"              # PING, HELLO, AUTH, SELECT and related commands
include "transactions.pyx"         # MULTI, EXEC and WATCH
