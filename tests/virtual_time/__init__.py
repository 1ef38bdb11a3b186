"""Runs the unchanged package in a deterministic simulation. See docs/internals/virtual-time.md."""
