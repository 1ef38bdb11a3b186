"""An address that is not text is refused with the name of its argument."""

import pytest

import tenure
from tenure import admin
from tenure.errors import InvalidArgument

not_text = pytest.mark.parametrize("address", [("127.0.0.1", 1), ["127.0.0.1", 1], 6379, b"127.0.0.1:1"], ids=repr)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("store")) as opened:
        yield opened


@not_text
@pytest.mark.parametrize("argument", ["members", "listen", "redis"])
def test_open_refuses_the_address_before_it_creates_the_directory(tmp_path, argument, address):
    arguments = {"members": {1: "127.0.0.1:0"}, argument: {1: address} if argument == "members" else address}
    with pytest.raises(InvalidArgument, match=f'^{argument}.*: expected a string such as "host:port"'):
        tenure.open(tmp_path / "data", cluster="shop", **arguments)
    assert not (tmp_path / "data").exists()


@not_text
def test_engine_and_admin_calls_refuse_the_address(store, address):
    for call in (
        lambda: store.engine.add_learner(2, address),
        lambda: admin.serve(store, address),
        lambda: admin.AdminClient([address]),
        lambda: admin.ask_status(address),
    ):
        with pytest.raises(
            InvalidArgument, match=f'expected a string such as "host:port", not {type(address).__name__}'
        ):
            call()
    assert store.engine.configuration().learners == ()
