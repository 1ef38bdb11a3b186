"""Bugs in locks, watches, settings, caching, limits and schedules."""

import random
import time
from types import SimpleNamespace

from tests.virtual_time.driver.planted.planting import Overridden, in_api, instead_of

from tenure import errors
from tenure._api.views import WriteBuffer
from tenure._services.locks import permit_acquirer
from tenure._services.locks.tickets import DetachedHold

unreleased_locks = []


def do_nothing(*arguments, **options) -> None:
    pass


@in_api("lock")
def grant_every_lock(new_lock, name, **options):
    return new_lock(f"{name} {random.random()}", **options)


@in_api("lock")
def never_release(new_lock, name, **options):
    lock = new_lock(name, **options)
    unreleased_locks.append(lock)
    return Overridden(lock, release=do_nothing)


@instead_of(permit_acquirer, "new_permit")
def count_no_permits(new_permit, *arguments):
    permit = new_permit(*arguments)
    permit.options.size = 0  # the leader then grants it like any free lock
    return permit


@instead_of(WriteBuffer, "request")
def check_locks_only_in_the_client(request, buffer, required=()):
    return request(buffer)


@instead_of(DetachedHold, "check_renewed")
def renew_any_ticket(check_renewed, hold, answer):
    pass


@in_api("ephemeral")
def publish_nothing(ephemeral, name, value, **options):
    return ephemeral(f"{name} elsewhere", value, **options)


@in_api("ephemeral")
def keep_renewing(ephemeral, name, value, **options):
    unreleased_locks.append(key := ephemeral(name, value, **options))
    return Overridden(key, release=do_nothing)


@in_api("watch")
def stop_watching(watch, prefix, **options):
    changes = watch(prefix, **options)
    delivered = []

    def next_change(timeout):
        if delivered:
            time.sleep(timeout)
            raise errors.Timeout("planted")
        delivered.append(changes.next(timeout=timeout))
        return delivered[0]

    return Overridden(changes, next=next_change)


@in_api("watch")
def skip_changes(watch, prefix, **options):
    changes = watch(prefix, **options)

    def next_change(timeout):
        changes.next(timeout=timeout)
        return changes.next(timeout=timeout)

    return Overridden(changes, next=next_change)


@in_api("watch")
def invent_versions(watch, prefix, **options):
    changes = watch(prefix, **options)
    return Overridden(changes, next=lambda timeout: Overridden(changes.next(timeout=timeout), version=random.random()))


@in_api("settings")
def freeze_settings(settings, prefix, schema):
    return schema()


class RandomSettings:
    @property
    def counter(self) -> int:
        return random.randrange(10)


@in_api("settings")
def show_random_settings(settings, prefix, schema):
    return RandomSettings()


@in_api("cached")
def ignore_invalidation(cached, **options):
    def decorate(function):
        cached_function = cached(**options)(function)

        def call():
            return cached_function()

        call.invalidate = call.invalidate_all = do_nothing
        return call

    return decorate


@in_api("limit")
def allow_everything(limit, *arguments, **options):
    return True


@in_api("every")
def run_jobs_twice(every, *arguments, **options):
    def decorate(job):
        def run_twice(run):
            job(run)
            job(SimpleNamespace(due=run.due, attempt=run.attempt, lost=run.lost, token=run.token + 1))

        return every(*arguments, **options)(run_twice)

    return decorate


@in_api("every")
def never_run_jobs(every, *arguments, **options):
    return do_nothing
