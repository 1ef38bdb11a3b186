"""Django settings. `TENURE_URL` selects a directory, a cluster or PostgreSQL."""

import os
from pathlib import Path

BASE_DIR = Path(__file__).resolve().parent.parent

INSTALLED_APPS = ["tenure.django", "pages"]
TENURE_URL = os.environ.get("TENURE_URL", BASE_DIR / "data")
TEST_RUNNER = "tenure.django.testing.Runner"

CACHES = {
    "default": {"BACKEND": "tenure.django.cache.TenureCache", "OPTIONS": {"max_age": 0.5}},
    "sessions": {"BACKEND": "tenure.django.cache.TenureCache", "OPTIONS": {"database": 2, "evictable": False}},
}
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
SESSION_CACHE_ALIAS = "sessions"

SECRET_KEY = os.environ.get("SECRET_KEY", "only for this example")
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]
ROOT_URLCONF = "config.urls"
