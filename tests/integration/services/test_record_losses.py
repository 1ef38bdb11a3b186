"""A record is stored whole or refused, although JSON holds only the fields that a constructor takes."""

import threading
import uuid
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, time
from typing import Annotated, Any, ClassVar, NewType
from zoneinfo import ZoneInfo

import pydantic
import pytest

from tenure.errors import InvalidArgument
from tenure.testing import Sandbox

UserId, UserName = NewType("UserId", int), NewType("UserName", str)
type Tags = list[Annotated[str, "a tag"]]
type Pair[T] = tuple[T, T]
type Json = dict[str, Json] | int
type Itself = Itself | int
type Growing[T] = list[Growing[list[T]]]
type Undefined = list[Missing]  # noqa: F821


@pytest.fixture
def store():
    return Sandbox().store


@dataclass(unsafe_hash=True)
class Drawn:
    id: str = field(init=False, default_factory=lambda: uuid.uuid4().hex)


@dataclass(unsafe_hash=True)
class Quota:
    size: int
    left: int = field(init=False)
    attempts: int = field(init=False, default=0)
    guard: object = field(init=False, default_factory=threading.Lock, compare=False)

    def __post_init__(self):
        self.left = self.size


def changed(record, **values):
    vars(record).update(values)
    return record


NESTINGS = {
    "itself": (lambda hint: hint, lambda value: value),
    "list": (lambda hint: list[hint | None], lambda value: [None, value]),
    "set": (lambda hint: frozenset[hint], lambda value: frozenset({value})),
    "dictionary": (lambda hint: dict[int, hint], lambda value: {1: value}),
}


@pytest.mark.parametrize("nesting", NESTINGS)
@pytest.mark.parametrize(
    ("value", "problem"),
    [
        (Drawn(), "`Drawn.id` has `init=False`"),
        (changed(Quota(3), left=2), "`Quota.left` has `init=False`"),
        (changed(Quota(3), attempts=1), "`Quota.attempts` has `init=False`"),
        (time(9, tzinfo=ZoneInfo("Europe/Berlin")), "lose its time zone"),
    ],
    ids=["drawn", "derived", "constant", "zone"],
)
def test_value_that_json_would_drop_is_refused_at_any_depth(store, nesting, value, problem):
    nest_hint, nest = NESTINGS[nesting]
    records = store.records("r/", model := make_dataclass("Model", [("value", nest_hint(type(value)))]))
    with pytest.raises(InvalidArgument, match=problem) as refused:
        records["a"] = model(nest(value))
    assert (refused.value.details["fields"], "a" in records) == (["value"], False)


@pytest.mark.parametrize("nesting", NESTINGS)
@pytest.mark.parametrize("value", [Quota(3), time(9), time(9, tzinfo=UTC)], ids=["derived", "naive", "offset"])
def test_value_that_reading_rebuilds_is_stored(store, nesting, value):
    nest_hint, nest = NESTINGS[nesting]
    records = store.records("r/", model := make_dataclass("Model", [("value", nest_hint(type(value)))]))
    records["a"] = model(nest(value))
    assert records["a"] == model(nest(value))


def test_time_with_a_zone_is_refused_in_a_pydantic_model(store):
    model = pydantic.create_model("Model", opens=(time, ...))
    with pytest.raises(InvalidArgument, match="opens"):
        store.records("r/", model)["a"] = model(opens=time(9, tzinfo=ZoneInfo("Europe/Berlin")))


def test_update_may_leave_a_derived_field_out_of_date_but_not_change_it(store):
    quotas = store.records("quotas/", Quota)
    quotas["a"] = Quota(3)
    quotas.update("a", lambda quota: changed(quota, size=4))
    quotas.update("a", lambda quota: replace(quota, size=quota.size + 1))
    with pytest.raises(InvalidArgument, match="remove `init=False`"):
        quotas.update("a", lambda quota: changed(quota, left=quota.left - 1))
    assert (quotas["a"], store["quotas/a"]) == (Quota(5), b'{"size":5}')


def test_update_may_move_a_part_whose_derived_field_is_out_of_date(store):
    def drop_first(team, **values):
        del team.quotas[0]
        changed(team.quotas[0], **values)
        return team

    model = make_dataclass("Team", [("quotas", list[Quota])])
    (teams := store.records("teams/", model))["a"] = model([Quota(1), Quota(2)])
    with pytest.raises(InvalidArgument, match="remove `init=False`"):
        teams.update("a", lambda team: drop_first(team, left=1))
    teams.update("a", lambda team: drop_first(team, size=3))
    assert teams["a"].quotas == [Quota(3)]


def test_stored_record_with_a_drawn_field_loads_but_is_not_updated(store):
    store["drawn/a"] = b"{}"
    records = store.records("drawn/", Drawn)
    assert records["a"].id
    with pytest.raises(InvalidArgument, match=r"`Drawn\.id`"):
        records.update("a", lambda record: record)


def test_subclass_is_refused_only_if_it_has_fields_of_its_own(store):
    user = make_dataclass("User", [("name", str)])
    users = store.records("users/", user)
    users["ann"] = type("Guest", (user,), {})("Ann")
    with pytest.raises(InvalidArgument, match="reason: only a subclass has this field"):
        users["eve"] = make_dataclass("Banned", [("reason", str)], bases=(user,))("Eve", "fraud")
    assert dict(users.items()) == {"ann": user("Ann")}


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (UserId, 7),
        (Tags | None, ["tea"]),
        (Pair[Pair[UserId]], ((1, 2), (3, 4))),
        (dict[UserId, Tags], {7: []}),
        (dict[UserName, int], {"ann": 1}),
    ],
    ids=str,
)
def test_alias_and_new_type_work_like_the_type_that_they_name(store, hint, value):
    model = make_dataclass("Model", [("value", hint)])
    store.records("r/", model)["a"] = model(value)
    store.json["settings/value"] = store.json["r/a"]["value"]
    assert store.records("r/", model)["a"].value == store.settings("settings/", model).value == value
    store.json["r/a"] = {"value": 1.5}
    with pytest.raises(InvalidArgument, match="value: expected"):
        store.records("r/", model).get("a")


@pytest.mark.parametrize("hint", [Json, Itself, Growing[int], Undefined], ids=str)
def test_alias_without_an_end_or_a_value_is_refused_by_name(store, hint):
    with pytest.raises(InvalidArgument, match=hint.__name__):
        store.records("r/", make_dataclass("Model", [("value", hint)]))


@dataclass
class Hooked:
    hook: ClassVar[Any | None] = None
    size: int


def test_model_can_have_a_class_variable_whose_union_has_any(store):
    (records := store.records("hooked/", Hooked))["a"] = Hooked(1)
    assert records["a"] == Hooked(1)
