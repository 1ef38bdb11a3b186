"""Users and their permissions.

These files form one extension module, and are included in dependency order.
"""

include "categories.pyx"      # the ACL categories of commands
include "users.pyx"           # checks passwords and permissions
include "user_changes.pyx"    # ACL SETUSER and ACL DELUSER
