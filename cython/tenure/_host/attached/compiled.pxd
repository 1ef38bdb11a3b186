"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "exporter.pxd"
