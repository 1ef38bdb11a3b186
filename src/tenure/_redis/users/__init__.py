"""Users, their permissions, and the categories of commands."""
