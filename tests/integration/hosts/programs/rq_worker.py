"""RQ's own command, after the application has been imported."""

import application  # noqa: F401
import redis.client
import rq.cli

# At its stop, RQ waits for a listener that may just have begun a read of 60 seconds.
run_in_thread = redis.client.PubSub.run_in_thread
redis.client.PubSub.run_in_thread = lambda self, **options: run_in_thread(self, **options | {"sleep_time": 0.2})
rq.cli.main()
