"""Code that is only used to develop tenure: test drivers, fuzz targets and the proof build, which alone ships."""
