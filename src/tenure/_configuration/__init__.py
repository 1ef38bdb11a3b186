"""What `tenure.open` and the commands make of one value, of the settings file and of variables."""
