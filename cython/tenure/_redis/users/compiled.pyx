"""Users and their permissions.

These files are one extension module. Each comes after those that it needs.
"""

include "categories.pyx"      # the ACL categories of commands
include "users.pyx"           # checks passwords and permissions
include "user_changes.pyx"    # ACL SETUSER and ACL DELUSER
