"""`tenure demo`. It builds on the other commands, and none of them imports it. Begin reading in `command`."""
