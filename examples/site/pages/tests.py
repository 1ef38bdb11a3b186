"""`TEST_RUNNER` gives each test an empty store in memory, and `data/` is never opened."""

from datetime import timedelta

from django.conf import settings
from django.core.cache import cache
from django.test import SimpleTestCase

from pages.views import flags
from tenure.testing import sandbox


class Home(SimpleTestCase):
    def test_visits_are_counted_per_site_and_per_session(self):
        self.client.get("/")
        self.assertContains(self.client.get("/"), "visit 2 of the site, and 2 of yours")
        self.assertContains(self.client_class().get("/"), "visit 3 of the site, and 1 of yours")

    def test_session_survives_cache_clear_until_it_expires(self):
        self.client.get("/")
        cache.clear()
        self.assertContains(self.client.get("/"), "2 of yours")
        sandbox().advance(settings.SESSION_COOKIE_AGE)
        self.assertContains(self.client.get("/"), "1 of yours")

    def test_banner_shows_the_flag_value(self):
        sandbox().override(flags, banner="Closed on Monday")
        self.assertContains(self.client.get("/"), "Closed on Monday\nvisit 1 of")

    def test_readiness_check_fails_during_a_store_outage(self):
        with sandbox().unavailable():
            assert self.client.get("/ready").status_code == 503
        assert self.client.get("/ready").status_code == 200


class Statistics(SimpleTestCase):
    def test_visit_count_is_recorded_every_midnight(self):
        self.assertContains(self.client.get("/"), "Welcome\nvisit 1 of")
        sandbox().advance(timedelta(days=3))
        assert list(self.client.get("/statistics").json().values()) == [1, 1, 1]

    def test_statistics_are_cached_for_a_minute(self):
        assert self.client.get("/statistics").json() == {}
        sandbox().run_job("close the day")
        assert self.client.get("/statistics").json() == {}
        sandbox().advance(60)
        assert set(self.client.get("/statistics").json().values()) == {0}
