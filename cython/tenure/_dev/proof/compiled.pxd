"""This folder's types and exported functions, included in dependency order."""

include "linearizability.pxd"
