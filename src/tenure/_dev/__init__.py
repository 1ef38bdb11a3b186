"""Development code: test drivers, fuzz targets and the proof build. Only the proof build is shipped."""
