"""A deployment changes the fields of stored objects."""

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from tenure.engine import NativeEngine, State
from tenure.errors import CommandFailed, CommandUnavailable, InvalidArgument, StateDiverged
from tenure.replicated import Replicated

PROGRAM = """
import attrs, dataclasses, pydantic

KIND
    name: str
    # a field

class Users:
    def __init__(self):
        self.users = []

    @command
    def put(self, user):
        self.users.append(user)

    @command(raises=ValueError)
    def make(self, name):
        self.users.append(User(name=name))

    @command
    def fail(self):
        raise KeyError

    @command
    def migrate(self):
        for user in self.users:
            object.__setattr__(user, "email", "set")
"""
KINDS = {
    "dataclass": "@dataclasses.dataclass\nclass User:",
    "frozen slots": "@dataclasses.dataclass(frozen=True, slots=True)\nclass User:",
    "attrs": "@attrs.define\nclass User:",
    "pydantic": "class User(pydantic.BaseModel):",
}
REQUIRED, OPTIONAL = ("# a field", "email: str"), ("# a field", "email: str = 'none'")


@pytest.fixture(params=KINDS)
def start(request, deploy, tmp_path):
    """Opens a version of the program. Returns its member and its module."""

    def run(*changes):
        module = deploy(PROGRAM, ("KIND", KINDS[request.param]), *changes)
        return Replicated(module.Users, tmp_path, config=STABLE), module

    run.kind = request.param
    return run


def emails(state):
    return [getattr(user, "email", None) for user in state.users]


def store(start, stop, *, makes=0):
    member, module = start()
    member.call(module.Users.put, module.User(name="ada"))
    with pytest.raises(CommandFailed):
        member.call(module.Users.fail)
    for _ in range(makes):
        member.call(module.Users.make, "bob")
    if stop == "snapshot":
        member.engine.take_snapshot()
    member.close(graceful=stop == "close")


@pytest.mark.parametrize("stop", ["close", "snapshot", "kill"])
def test_new_field_gets_its_default_after_any_kind_of_shutdown(start, stop):
    store(start, stop, makes=1)
    with start(OPTIONAL)[0] as member:
        assert member.read(emails) == ["none", "none"]


@pytest.mark.parametrize("stop", ["close", "snapshot", "kill"])
def test_a_command_can_set_a_new_required_field(start, caplog, stop):
    store(start, stop)
    member, module = start(REQUIRED)
    with member:
        assert member.read(emails) == [None]
        assert (
            caplog.text.count("lack the field User.email, and it has no default. The objects are loaded without") == 1
        )
        member.call(module.Users.migrate)
        member.engine.take_snapshot()
    with start(REQUIRED)[0] as member:
        assert member.read(emails) == ["set"]


def test_log_is_replayed_if_shutdown_snapshot_lacks_a_required_field(start):
    store(start, "close", makes=2)
    with start(REQUIRED, ("name=name", "name=name, email='made'"))[0] as member:
        assert member.read(emails) == [None, "made", "made"]


@pytest.mark.parametrize("makes", [1, 2])
@pytest.mark.usefixtures("without_checkpoints")
def test_shutdown_snapshot_is_used_if_replay_fails_or_diverges(start, caplog, makes):
    """The old command now raises. pydantic's error is a declared one, so replay would silently drop the call."""
    store(start, "close", makes=makes)
    for _ in range(2):
        member, module = start(REQUIRED)
        with member:
            with pytest.raises(CommandFailed):
                member.call(module.Users.fail)
            assert member.read(emails) == [None] * (1 + makes)
            assert not member.engine.status().notices
    assert "since replaying the calls did not reproduce their results" in caplog.text


@pytest.mark.parametrize("stop", ["close", "snapshot"])
def test_default_added_later_applies_to_objects_that_lack_the_field(start, stop):
    store(start, "snapshot")
    member, module = start(REQUIRED)
    with member:
        member.call(module.Users.put, module.User(name="bob", email="own"))
        if stop == "snapshot" and start.kind in ("dataclass", "pydantic"):  # slotted classes need all fields to pickle
            member.engine.take_snapshot()
    with start(OPTIONAL)[0] as member:
        assert member.read(emails) == ["none", "own"]
        assert member.read(lambda state: "none" in repr(state.users[0].__reduce_ex__(5)))


@pytest.mark.parametrize("late", ["wait_for_leader", "configuration"])
def test_possibly_renamed_field_raises_state_diverged_with_a_hint(start, monkeypatch, late):
    def call_late(engine):
        """The first call reports the failure, even if the member fails before the constructor has seen it lead."""
        wait_until(lambda: engine.state is State.FAILED)
        return method(engine)

    store(start, "close")
    method = getattr(NativeEngine, late)
    monkeypatch.setattr(NativeEngine, late, call_late)
    member, _ = start(("name: str", "title: str"))
    with pytest.raises(StateDiverged, match=r"Users\.put raised .* User\.title, and it may be name under another name"):
        member.read(emails)
    member.close()


def test_renamed_field_with_a_default_is_not_reset(start):
    store(start, "snapshot")
    with pytest.raises(InvalidArgument, match=r"User\.title, and it may be name under another name"):
        start(("name: str", "title: str = ''"))
    with start(("# a field", "title: str = ''"))[0] as member:
        assert member.read(lambda state: [(user.name, user.title) for user in state.users]) == [("ada", "")]


@pytest.mark.parametrize("kind", KINDS)
def test_value_that_an_older_member_would_drop_is_refused(deploy, kind):
    def upgrade(id):
        cluster.stop(id)
        cluster.start(id, state_machine=new.Users())
        cluster.replicas[id].read(emails)

    with LocalCluster(3, machine=deploy(PROGRAM, ("KIND", KINDS[kind])).Users) as cluster:
        for member in cluster.replicas.values():
            member.read(emails)
        new = deploy(PROGRAM, ("KIND", KINDS[kind]), OPTIONAL)
        upgrade(1)
        cluster.replicas[1].call(new.Users.put, new.User(name="ada"))
        with pytest.raises(CommandUnavailable, match=r"User\.email is missing on members 2 and 3"):
            cluster.replicas[1].call(new.Users.put, [{"nested": new.User(name="bob", email="own")}])
        upgrade(2)
        upgrade(3)
        cluster.replicas[1].call(new.Users.put, new.User(name="bob", email="own"))


def test_named_tuple_with_a_new_field_is_refused_even_with_its_default(deploy):
    kind = ("KIND", "import typing\nclass User(typing.NamedTuple):")
    with LocalCluster(2, machine=deploy(PROGRAM, kind).Users) as cluster:
        for member in cluster.replicas.values():
            member.read(emails)
        new = deploy(PROGRAM, kind, OPTIONAL)
        cluster.stop(1)
        cluster.start(1, state_machine=new.Users())
        cluster.elect()
        with pytest.raises(CommandUnavailable, match=r"User\.email is missing on member 2"):
            cluster.replicas[1].call(new.Users.put, new.User(name="ada"))
