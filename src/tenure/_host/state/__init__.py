"""A member's structs, and the parts that they contain."""
