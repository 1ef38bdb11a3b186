"""The search "steps", which runs each rare procedure once for each of its steps, with one fault exactly there."""
