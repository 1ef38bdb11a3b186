"""The measuring code behind `tenure bench` and the scripts in `benchmarks/`."""
