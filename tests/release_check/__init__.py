"""`make release-check`: all that CI leaves out, in parts that run one at a time or side by side."""
