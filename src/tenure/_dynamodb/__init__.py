"""The compiled fast path for DynamoDB's GetItem, and its signature check."""
