"""What the process does to its libraries: forks, signals, suspends and gevent."""
