"""This folder's types and exported functions, included in dependency order."""

include "copy_reads.pxd"
include "hash_slots.pxd"
