"""The code that runs inside the simulation. It can import only the standard library and tenure."""
