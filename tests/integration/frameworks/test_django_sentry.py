"""The cache and sessions work under Sentry's Django integration if `LOCATION` names several members."""

import subprocess
import sys

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure

pytest.importorskip("django")
pytest.importorskip("sentry_sdk")

SITE = """
import sys, django
from django.conf import settings
from tenure.django.cache import TenureCache

class OwnCache(TenureCache):
    pass

def start_sentry():
    import sentry_sdk
    from sentry_sdk.integrations.django import DjangoIntegration

    # Without a DSN, nothing is sent. Cache spans are the default in Sentry 3.
    sentry_sdk.init(integrations=[DjangoIntegration(cache_spans=True)], auto_enabling_integrations=False)

location, when = sys.argv[1:]
settings.configure(
    SECRET_KEY="key",
    TENURE_URL="memory://",
    INSTALLED_APPS=[] if when == "without the app" else ["tenure.django"],
    CACHES={
        "default": {"BACKEND": "tenure.django.cache.TenureCache", "LOCATION": location},
        "sessions": {"BACKEND": "__main__.OwnCache", "LOCATION": location, "OPTIONS": {"database": 2}},
    },
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_CACHE_ALIAS="sessions",
)
if when in ("in the settings", "without the app"):
    start_sentry()
django.setup()
if when == "after the setup":
    start_sentry()

from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

assert cache.get_or_set("greeting", "hello") == "hello"
session = SessionStore()
session["user"] = "ada"
session.save()
assert SessionStore(session.session_key)["user"] == "ada"
if when == "never":
    assert settings.CACHES["default"]["LOCATION"] == location
if settings.INSTALLED_APPS:
    assert "sesame" not in repr(settings.CACHES)
"""


@pytest.mark.parametrize("when", ["in the settings", "after the setup", "without the app", "never"])
def test_cache_and_sessions_work_whenever_sentry_starts(tmp_path, when):
    with tenure.open(tmp_path, redis="127.0.0.1:0", redis_password="sesame", config=STABLE) as store:
        address = store.engine.redis_address
        location = f"tenure://:sesame@{address},{address.replace('127.0.0.1', 'localhost')}"
        subprocess.run([sys.executable, "-c", SITE, location, when], timeout=2 * HANG_S, check=True)
