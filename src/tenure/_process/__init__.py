"""Support for process-level concerns: forks, signals, suspends and gevent."""
