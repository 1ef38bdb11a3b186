"""Dataclasses that were stored by another version of their class."""

from __future__ import annotations

import collections
import dataclasses
import itertools
import pickle
import sys
import uuid
from dataclasses import field

import pytest

from tenure.replicated._machine import CallForm
from tenure.replicated._pickling import dumps
from tenure.replicated._unpickling import loads

FORMS = {"plain": {}, "frozen": {"frozen": True}, "slots": {"slots": True}, "both": {"frozen": True, "slots": True}}


@pytest.fixture
def define(monkeypatch):
    def version(form, *fields, **more):
        fields = [(one, object) if isinstance(one, str) else (one[0], object, one[1]) for one in fields]
        cls = dataclasses.make_dataclass("Item", fields, kw_only=True, **FORMS[form], **more)
        cls.__module__ = __name__
        monkeypatch.setattr(sys.modules[__name__], "Item", cls, raising=False)
        return cls

    return version


@pytest.mark.parametrize(("before", "after"), list(itertools.product(FORMS, FORMS)))
def test_values_stay_in_their_fields_and_new_ones_get_their_defaults(define, before, after):
    item = define(before, "name", "cents")(name="hat", cents=30)
    data = dumps([item, item, dataclasses.replace(item)])
    assert pickle.loads(data)[0] == item, "release 3dd9f532 reads the same bytes"
    tags = field(default_factory=lambda: collections.defaultdict(list))
    later = define(after, "cents", ("note", "none"), "name", ("tags", tags))
    first, same, other = loads(data)
    assert first == other == later(name="hat", cents=30)
    assert first is same
    assert first.tags is not other.tags


def test_hashed_objects_are_converted_before_they_enter_a_set(define):
    data = dumps({define("both", "name")(name="hat")})
    assert define("both", ("size", 1), "name")(name="hat") in loads(data)


def test_a_class_without_fields_gets_its_first(define):
    data = dumps(define("slots")())
    define("slots", ("size", 1))
    assert loads(data).size == 1


def test_the_arguments_of_a_logged_call_are_converted_too(define):
    call = CallForm("add").encode((define("both", "name", "cents")(name="hat", cents=30),), {})
    later = define("both", ("size", 1), "name", "cents")
    assert loads(call) == ("add", (later(name="hat", cents=30),), {})


@pytest.mark.parametrize(
    ("new", "why"),
    [
        ("id", "has no default"),
        (("id", field(default_factory=uuid.uuid4)), "makes no empty container"),
        (("id", field(default_factory=lambda: [1])), "makes no empty container"),
    ],
)
@pytest.mark.parametrize("form", ["plain", "both"])
def test_any_other_new_field_is_an_error_that_names_it(define, form, new, why):
    data = dumps(define(form, "name")(name="hat"))
    define(form, "name", new)
    with pytest.raises(pickle.UnpicklingError, match=rf"Item\.id, and .*{why}"):
        loads(data)


def test_an_older_version_keeps_an_unknown_field_where_it_can(define, caplog):
    data = dumps(define("plain", "size", "name")(size=1, name="hat"))
    define("plain", "name")
    assert vars(loads(data)) == {"size": 1, "name": "hat"}
    assert define("both", "name")(name="hat") == loads(data)
    assert "Item has no field size here" in caplog.text
    define("both", "name", ("length", 0))
    with pytest.raises(pickle.UnpicklingError, match=r"Item\.length, and it may be size under another name"):
        loads(data)


def test_a_class_that_sets_its_own_state_is_left_alone(define):
    data = dumps(define("plain", "name")(name="hat"))
    define("plain", "title", namespace={"__setstate__": lambda self, state: setattr(self, "title", state["name"])})
    assert loads(data).title == "hat"


@pytest.mark.parametrize("form", FORMS)
def test_a_field_may_become_a_property(define, form):
    data = dumps(define(form, "cents", "total")(cents=30, total=0))
    define(form, "cents", namespace={"total": property(lambda item: 2 * item.cents)})
    assert loads(data).total == 60
