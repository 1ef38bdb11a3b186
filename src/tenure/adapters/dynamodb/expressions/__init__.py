"""DynamoDB expressions: `parser` builds trees, and the other modules bind them to a request's names and values."""
