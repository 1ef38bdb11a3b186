"""Code that only develops tenure: test drivers, fuzz targets and the proof build. A wheel has `proof` alone."""
