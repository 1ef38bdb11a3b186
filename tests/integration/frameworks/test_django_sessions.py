"""Moving sessions out of the default cache, as the system checks suggest, makes that cache evictable again."""

import json
import re
import subprocess
import sys

import pytest

import tenure

pytest.importorskip("django")

DEPLOY = """
import json, sys
from django.conf import settings
backend = {"BACKEND": "tenure.django.cache.TenureCache"}
caches = {alias: backend | {"OPTIONS": options} for alias, options in json.loads(sys.argv[2])}
settings.configure(
    TENURE_URL=sys.argv[1], CACHES=caches,
    SESSION_ENGINE="django.contrib.sessions.backends.cache", SESSION_CACHE_ALIAS=list(caches)[-1])
from django.core.cache import cache
from tenure.django._checks import check_caches
for number in range(int(sys.argv[3])):
    cache.set(number, bytes(20_000))
print(*(one.hint for one in check_caches()))
"""


def deploy(store, pages, **caches):
    """Write pages to the default cache, and return the checks' hints. The last cache has the sessions."""
    arguments = [f"tenure://{store.engine.redis_address}", json.dumps(list(caches.items())), str(pages)]
    done = subprocess.run([sys.executable, "-c", DEPLOY, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_following_the_check_hint_makes_the_default_cache_evictable(tmp_path):
    with tenure.open(tmp_path, config=tenure.Config(max_memory_bytes=1 << 20), redis="127.0.0.1:0") as store:
        hint = deploy(store, 1, default={})
        assert "a cache of their own" in hint
        options = {name: value == "True" for name, value in re.findall(r'"(\w+)": (True|False)', hint)}
        assert deploy(store, 100, default=options, sessions={"database": 2}).strip() == ""
