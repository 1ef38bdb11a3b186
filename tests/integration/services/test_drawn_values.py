"""Records, cached results and settings agree about the same drawn models and values."""

import itertools
from dataclasses import is_dataclass
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.harness.drawn_values import SCALARS, Colour, dataclass_with, examples, records
from tests.harness.waiting import HANG_S

from tenure.errors import InvalidArgument
from tenure.testing import Sandbox

serials = itertools.count()


@pytest.fixture(scope="module")
def store():
    return Sandbox().store


def fields_in(value):
    return {name: getattr(value, name) for name in getattr(value, "__dataclass_fields__", vars(value))}


def description_of(value):
    """Describe the classes, zones and values in `value`, except for the class of a fixed offset."""
    if is_dataclass(value) or hasattr(value, "model_fields_set"):
        return type(value), description_of(fields_in(value))
    if isinstance(value, dict | frozendict):
        return type(value), description_of(list(value.items()))
    if isinstance(value, list | tuple | set):
        return type(value), list(map(description_of, sorted(value, key=repr) if type(value) is set else value))
    if hasattr(value, "tzinfo"):
        return value.isoformat(), value.fold, getattr(value.tzinfo, "key", None)
    return repr(value)


def as_equals(value):
    """Remove what a record may change: the kind of a sequence, and the zone of a `datetime` apart from its offset."""
    if is_dataclass(value) or hasattr(value, "model_fields_set"):
        return type(value), as_equals(fields_in(value))
    if isinstance(value, dict | frozendict):
        return {key: as_equals(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return list(map(as_equals, value))
    return (type(value), value.isoformat()) if hasattr(value, "tzinfo") else value


def stored_copy(store, model, record):
    """Return the record as it is read back and its fields in JSON, or None if it is refused."""
    stored = store.records(prefix := f"{next(serials)}/", model)
    try:
        stored["a"] = record
    except InvalidArgument:
        assert "a" not in stored
        return None
    return stored["a"], store.json[prefix + "a"]


def spoil(value):
    """Empty every mutable collection in `value`."""
    parts = vars(value) if is_dataclass(value) else value
    if isinstance(parts, dict | frozendict | list | tuple):
        for part in parts.values() if isinstance(parts, dict | frozendict) else parts:
            spoil(part)
    if isinstance(value, list | set | dict):
        value.clear()


@examples(200)
@given(records())
def test_record_reads_back_equal_or_is_refused(store, drawn):
    model, record = drawn
    if copy := stored_copy(store, model, record):
        assert repr(copy[0]).count("tzinfo=") == repr(record).count(
            "tzinfo="
        )  # `==` overlooks a zone without an offset
        assert as_equals(copy[0]) == as_equals(record)


@examples(200)
@given(records())
def test_cached_result_is_never_changed_and_is_stored_if_a_record_would_be(store, drawn):
    model, record = drawn

    def function() -> model:
        return record

    cached = store.cached(ttl=600, name=str(next(serials)), timeout=HANG_S)(function)
    first, result = cached(), cached()
    assert description_of(first) == description_of(result) == description_of(record)
    if result is record and (copy := stored_copy(store, model, record)):
        assert description_of(copy[0]) != description_of(record)


@examples(100)
@given(records())
def test_setting_is_read_like_a_record_and_shares_nothing_with_another_reader(store, drawn):
    model, record = drawn
    if copy := stored_copy(store, model, record):
        store.json[(prefix := f"{next(serials)}/") + "value"] = copy[1]["value"]
        settings = store.settings(prefix, model, strict=True)
        spoil(settings.value)
        assert description_of(settings.value) == description_of(copy[0].value)


@pytest.mark.parametrize(("hint", "values"), SCALARS, ids=lambda part: getattr(part, "__name__", ""))
@examples(15)
@given(st.data())
def test_dataclass_stores_every_value_of_an_ordinary_type(store, hint, values, data):
    model = dataclass_with(tuple[hint, frozendict[UUID, hint], dict[Colour, hint]])
    value = data.draw(values)
    stored = store.records("records/", model)
    stored["a"] = record = model((value, frozendict({UUID(int=1): value}), {Colour.RED: value}))
    assert stored["a"] == record
    assert [type(part) for part in stored["a"].value] == [type(value), frozendict, dict]
