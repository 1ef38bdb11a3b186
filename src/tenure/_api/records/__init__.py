"""Stored pickles contain the paths of these modules. The code is in `_services/records`."""
