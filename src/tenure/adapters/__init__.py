"""Servers that implement other systems' protocols on top of tenure's store. Each needs its own extra."""
