"""An app with one long job."""
