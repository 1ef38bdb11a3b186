"""What a program calls. It knows `Backend`, and no engine, socket or directory."""
