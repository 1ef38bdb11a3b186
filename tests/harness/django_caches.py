"""Creates a Django cache over a store that the test has opened."""

from tenure.django._stores import opened
from tenure.django.cache import TenureCache


def cache_over(store, prefix="", **options):
    opened[str(id(store))] = store
    return TenureCache(str(id(store)), {"OPTIONS": options, "KEY_PREFIX": prefix})
