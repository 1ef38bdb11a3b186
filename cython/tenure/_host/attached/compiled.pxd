"""This folder's types and exported functions, included in dependency order."""

include "exporter.pxd"
