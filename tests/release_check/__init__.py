"""`make release-check`: the checks that CI omits, split into independent parts."""
