"""The structs of the Redis front end, and the helpers that all its folders share."""
