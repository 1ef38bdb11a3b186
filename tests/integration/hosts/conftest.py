import pytest

pytest.register_assert_rewrite("tests.integration.hosts.judge", "tests.integration.hosts.servers")
