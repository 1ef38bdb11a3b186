"""Lua: the interpreter, and the API that scripts see."""
