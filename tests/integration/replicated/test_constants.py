"""Stored constants that compare by identity."""

import pickle

import pytest
from tests.harness.timing import STABLE

from tenure.errors import CommandFailed
from tenure.replicated import Replicated

PROGRAM = """
class Role:
    def __init__(self, name):
        self.name = name

ADMIN = Role("admin")
Role.GUEST = Role("guest")

class Users:
    def __init__(self):
        self.roles = []

    @command
    def promote(self):
        self.roles += [ADMIN, Role.GUEST, Role("admin"), ADMIN]

    @command
    def rename(self):
        self.roles[0].name += "!"

    @command
    def fail(self):
        raise KeyError
"""


def store(module, directory, *commands, takes_snapshot=True):
    with Replicated(module.Users, directory, config=STABLE) as member:
        for name in ("promote", *commands):
            member.call(getattr(module.Users, name))
        if takes_snapshot:
            member.engine.take_snapshot()


def stored_roles(module, directory):
    with Replicated(module.Users, directory, config=STABLE) as member:
        return member.read(lambda state: list(state.roles))


@pytest.mark.parametrize("takes_snapshot", [False, True])
def test_constants_keep_their_identity_after_a_restart(deploy, tmp_path, takes_snapshot):
    store(deploy(PROGRAM), tmp_path, takes_snapshot=takes_snapshot)
    module = deploy(PROGRAM)
    admin, guest, other, again = stored_roles(module, tmp_path)
    assert admin is again is module.ADMIN is not other
    assert guest is module.Role.GUEST


def test_constant_that_the_code_no_longer_has_is_loaded_as_a_copy(deploy, tmp_path):
    store(deploy(PROGRAM), tmp_path)
    admin, _, _, again = stored_roles(deploy(PROGRAM, ("ADMIN", "OWNER")), tmp_path)
    assert (admin.name, admin is again) == ("admin", True)


def test_new_value_of_a_constant_does_not_change_what_was_stored(deploy, tmp_path):
    store(deploy(PROGRAM), tmp_path)
    module = deploy(PROGRAM, ('ADMIN = Role("admin")', 'ADMIN = Role("root")'))
    admin, guest, *_ = stored_roles(module, tmp_path)
    assert (admin.name, guest) == ("admin", module.Role.GUEST)


def test_constant_keeps_its_identity_if_it_only_gains_an_attribute_or_pickles_differently(deploy, tmp_path):
    nested = 'ADMIN = Role("admin"); ADMIN.rights = [{0, 8}, {"parent": Role("user")}]'
    store(deploy(PROGRAM, ('ADMIN = Role("admin")', nested)), tmp_path)
    module = deploy(PROGRAM, ('ADMIN = Role("admin")', nested.replace("0, 8", "8, 0") + "; ADMIN.level = 1"))
    assert stored_roles(module, tmp_path)[0] is module.ADMIN


def test_change_to_a_stored_constant_is_not_lost(deploy, tmp_path):
    store(deploy(PROGRAM), tmp_path, "rename")
    assert stored_roles(deploy(PROGRAM), tmp_path)[0].name == "admin!"


def test_rollback_does_not_repeat_a_change_to_a_stored_constant(deploy, tmp_path):
    module = deploy(PROGRAM)
    store(module, tmp_path)
    with Replicated(module.Users, tmp_path, config=STABLE) as member:
        member.call(module.Users.rename)
        with pytest.raises(CommandFailed):
            member.call(module.Users.fail)
        assert member.read(lambda state: state.roles[0].name) == "admin!"


def test_plain_pickle_can_load_a_snapshot_with_constants(deploy, tmp_path):
    """A member that knows nothing of constants can then still catch up from it."""
    module = deploy(PROGRAM)
    with Replicated(module.Users, tmp_path, config=STABLE) as member:
        member.call(module.Users.promote)
    values, *_ = pickle.loads(member._machine.snapshot()[-1])
    assert [role.name for role in values["roles"]] == ["admin", "guest", "admin", "admin"]
