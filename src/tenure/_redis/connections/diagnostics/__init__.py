"""What a member records of its clients' commands: MONITOR, SLOWLOG and the counts of INFO."""
