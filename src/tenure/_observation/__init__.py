"""Status reports and metrics about an application's use of a store. This package works without compiled code."""
