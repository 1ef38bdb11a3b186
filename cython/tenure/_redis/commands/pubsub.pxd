# The target of a message: the `kind` of an effect and of a subscription.

cdef enum MessageTarget:
    TO_CHANNEL = 0
    TO_SHARD = 1                # a shard channel (SSUBSCRIBE)
    TO_PATTERN = 2              # only for subscriptions: all channels that match
    # Only for messages within a member (connections/pushes/tracking.pxd):
    TO_KEY = 3
    TO_ALL_KEYS = 4
