"""tenure's `manage.py` commands."""
