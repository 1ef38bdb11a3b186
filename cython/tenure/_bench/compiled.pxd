"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "skeleton.pxd"
