"""Schedules and writes snapshots, and transfers them to other members."""
