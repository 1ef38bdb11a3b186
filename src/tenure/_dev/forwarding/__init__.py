"""The forwarder and the evaluator on a simulated host, for seeded tests of request retries."""
