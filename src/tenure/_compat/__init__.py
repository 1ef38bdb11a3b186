"""The import paths of earlier releases."""
