"""The benchmark code used by `tenure bench` and the scripts in `benchmarks/`."""
