"""The Django app configuration.

In server processes, the app starts the member and runs the scheduled jobs. It also manages the jobs' database
connections.
"""

import inspect
from typing import Any
lazy from collections.abc import Awaitable, Callable

from asgiref.sync import sync_to_async
from django.apps import AppConfig
from django.core import checks
from django.core.signals import request_started
from django.db import close_old_connections, connections
from django.utils.module_loading import autodiscover_modules

from tenure._sandbox.isolation import isolate
from tenure._services.schedules import participation
from tenure.django import _checks
from tenure.django._passwords import hide_passwords
from tenure.django._roles import Role, role_of_process
from tenure.django._stores import is_shell_without_data, record_role, store_of
lazy from tenure._services.schedules.jobs import Run

__all__ = ["TenureConfig"]

SCHEDULES_MODULE = "schedules"  # the module in which each app declares its schedules


class TenureConfig(AppConfig):
    """The app's configuration, which Django discovers automatically."""

    name = "tenure.django"
    label = "tenure"
    verbose_name = "tenure"

    def __init__(self, app_name: str, app_module: object) -> None:
        """Detect the process's role now, since models are imported before `ready` and may use the store."""
        super().__init__(app_name, app_module)
        hide_passwords()
        self._role = role_of_process()
        if self._role is Role.SERVER and is_shell_without_data():
            self._role = Role.COMMAND
        record_role(self._role)
        if self._role is Role.TESTS:
            isolate()
        if self._role is not Role.SERVER:
            participation.holds.add(self.name)
        if with_fresh_connections not in participation.wrappers:
            participation.wrappers.append(with_fresh_connections)

    def ready(self) -> None:
        """Register the system checks. In a server, also open the store and load the schedules."""
        checks.register(_checks.check_store, "tenure")
        checks.register(_checks.check_caches, "tenure")
        checks.register(_checks.check_deployment, "tenure", deploy=True)
        if self._role is Role.SERVER:
            # The rest of the group relies on this member, so start it without waiting for a request.
            store_of(None)
        if self._role in (Role.SERVER, Role.TESTS):
            autodiscover_modules(SCHEDULES_MODULE)
        else:
            request_started.connect(self._become_server)

    def _become_server(self, sender: object, **_: object) -> None:
        from tenure._services.registry import Services, for_all_services

        if self._role is Role.COMMAND and getattr(sender, "__module__", None) == "django.test.client":
            return  # a command that renders pages with the test client is not a server
        if request_started.disconnect(self._become_server):
            participation.holds.discard(self.name)
            store_of(None)
            for_all_services(Services.begin_serving)
            autodiscover_modules(SCHEDULES_MODULE)


def with_fresh_connections(call: Callable[[Run], Any], run: Run) -> Any:
    """Run a job, then close its thread's database connections. Django itself only cleans up around requests."""
    close_old_connections()
    try:
        result = call(run)
    finally:
        connections.close_all()
    return await_with_fresh_connections(result) if inspect.isawaitable(result) else result


async def await_with_fresh_connections(awaitable: Awaitable[object]) -> None:
    """Await a job, and close stale database connections before and after it.

    The connections are closed in asgiref's long-lived thread, since that is where async queries run.
    """
    await sync_to_async(close_old_connections)()
    try:
        await awaitable
    finally:
        await sync_to_async(close_old_connections)()
