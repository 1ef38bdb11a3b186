"""Servers that implement other systems' protocols on top of a store. Each has its own optional dependencies."""
