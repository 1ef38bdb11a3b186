"""Runs the RQ CLI with the application preloaded."""

import application  # noqa: F401
import redis.client
import rq.cli

# On shutdown, RQ waits for a listener that can block for 60 seconds.
run_in_thread = redis.client.PubSub.run_in_thread
redis.client.PubSub.run_in_thread = lambda self, **options: run_in_thread(self, **options | {"sleep_time": 0.2})
rq.cli.main()
