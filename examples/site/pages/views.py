"""Views. Responses are plain text, so the banner needs no escaping."""

from dataclasses import dataclass

from django.core.cache import cache
from django.http import HttpRequest, HttpResponse, JsonResponse

from tenure.django import store


@dataclass(frozen=True)
class Flags:
    """Feature flags, kept in sync with the `flags/NAME` keys."""

    banner: str = "Welcome"


flags = store.settings("flags/", Flags)


def home(request: HttpRequest) -> HttpResponse:
    """Increment the site-wide and per-session visit counts."""
    request.session["visits"] = own = request.session.get("visits", 0) + 1
    text = f"{flags.banner}\nvisit {store.increment('visits')} of the site, and {own} of yours\n"
    return HttpResponse(text, content_type="text/plain; charset=utf-8")


def statistics(request: HttpRequest) -> JsonResponse:
    """Show the daily visit totals, cached for a minute across all instances."""

    def days() -> dict[str, int]:
        return {key.decode().removeprefix("days/"): int(count) for key, count in store.items("days/")}

    return JsonResponse(cache.get_or_set("statistics", days, 60))


def ready(request: HttpRequest) -> HttpResponse:
    """Readiness check for the load balancer."""
    return HttpResponse(status=200 if store.is_ready() else 503)
