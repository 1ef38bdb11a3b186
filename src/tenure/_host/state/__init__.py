"""The structs that hold a member's state."""
