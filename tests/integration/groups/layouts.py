"""A store with three groups in either layout, and a way to act between the steps of a call."""

import contextlib
import inspect
import itertools
from unittest import mock

from tests.harness.local_cluster import LocalCluster

from tenure._api.groups import SLOTS, slot_of
from tenure.coordinator import ShardedCoordinator

GROUPS = 3
_prefixes = (f"t{number}/" for number in itertools.count())


def key_in(group, stem):
    return next(key for number in itertools.count() if slot_of(key := f"{stem}{number}") * GROUPS // SLOTS == group)


def fresh_keys():
    """Return an unused prefix, and a key with that prefix in each group. The keys ascend."""
    prefix = next(_prefixes)
    return prefix, *(key_in(group, f"{prefix}{group}-") for group in range(GROUPS))


@contextlib.contextmanager
def in_one_process(folder, **options):
    """Yield two stores over the same groups, so that a test can intercept the steps of only one."""
    with LocalCluster(1, directory=folder, groups=GROUPS, **options) as cluster:
        yield tuple(ShardedCoordinator.over(cluster.engines[1]).kv for _ in range(2))


@contextlib.contextmanager
def before(store, group, methods, action, *, times=1, when=lambda *arguments: True):
    """Call `action` before the first `times` calls of these methods of a group's backend. Yields a list of them."""
    backend, calls = store._groups.backends[group], []

    def intercept(original):
        def call(*arguments, **options):
            if len(calls) < times and when(*arguments):
                calls.append(arguments)
                action()
            return original(*arguments, **options)

        return inspect.markcoroutinefunction(call) if inspect.iscoroutinefunction(original) else call

    with contextlib.ExitStack() as stack:
        for name in methods:
            stack.enter_context(mock.patch.object(backend, name, intercept(getattr(backend, name))))
        yield calls
