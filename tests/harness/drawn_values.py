"""Draws a hint with a value, or a model with a record, for the tests of records, cached results and settings."""

import enum
from collections.abc import Sequence
from dataclasses import field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import NewType, TypeAliasType
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st

from tenure._services.models.hints import types_in

pydantic = pytest.importorskip("pydantic")


def examples(count):
    """Examples share one store, and each uses a prefix of its own."""
    return settings(max_examples=count, suppress_health_check=list(HealthCheck))


class Colour(enum.Enum):
    RED = "red"
    BLUE = 2


class Access(enum.Flag):
    READ = 1
    WRITE = 2


# Each pair is a type and a strategy for its values.
KEYS = [(str, st.text(max_size=3)), (int, st.integers()), (UUID, st.uuids()), (Colour, st.sampled_from(Colour))]
SCALARS = [
    *KEYS,
    (bool, st.booleans()),
    (float, st.floats(allow_nan=False, allow_infinity=False)),
    (bytes, st.binary(max_size=4)),
    (Decimal, st.decimals(allow_nan=False, allow_infinity=False)),
    (date, st.dates()),
    (time, st.times()),
    (datetime, st.datetimes(timezones=st.sampled_from([None, UTC]))),
    (timedelta, st.timedeltas()),
    (Path, st.sampled_from([Path("a/b.txt"), Path("/")])),
    (Access, st.sampled_from([Access(0), Access.READ, Access.READ | Access.WRITE])),
]


def combined(types):
    return st.one_of(
        types.map(lambda a: (list[a[0]], st.lists(a[1], max_size=2))),
        types.map(lambda a: (Sequence[a[0]], st.lists(a[1], max_size=2) | st.tuples(a[1]))),
        st.sampled_from(SCALARS).map(lambda a: (set[a[0]], st.sets(a[1], max_size=2))),
        types.map(lambda a: (model := dataclass_with(a[0]), a[1].map(model))),
        types.map(lambda a: (a[0] | None, st.none() | a[1])),
        types.map(lambda a: (TypeAliasType("Alias", a[0]), a[1])),
        st.sampled_from(SCALARS).map(lambda a: (NewType("New", a[0]), a[1])),
        st.builds(lambda a, b: (a[0] | b[0], a[1] | b[1]), types, types),
        st.builds(lambda a, b: (tuple[a[0], b[0]], st.tuples(a[1], b[1])), types, types),
        st.builds(
            lambda kind, a, b: (kind[a[0], b[0]], st.dictionaries(a[1], b[1], max_size=2).map(kind)),
            st.sampled_from([dict, frozendict]),
            st.sampled_from(KEYS),
            types,
        ),
    )


ZONES = st.sampled_from([UTC, ZoneInfo("Europe/Berlin")])
ZONED = [
    (time, st.times(timezones=ZONES)),
    (datetime, st.datetimes(timezones=ZONES)),
]
TYPES = st.recursive(st.sampled_from([*SCALARS, *ZONED]), combined, max_leaves=3)


def dataclass_with(hint):
    return make_dataclass("Model", [("value", hint, None)])


def pydantic_model_with(hint):
    return pydantic.create_model("Model", value=(hint, None))


@st.composite
def records(draw):
    """Draw a model and a record. The record may be of a subclass, or have a field with `init=False`."""
    hint, values = draw(TYPES)
    value = draw(values)
    shape = draw(st.sampled_from(["dataclass", "pydantic", "subclass", "init=False"]))
    if shape == "pydantic" and not any(kind is frozendict for kind in types_in(hint)):
        return (model := pydantic_model_with(hint)), model.model_construct(value=value)
    if shape == "subclass":
        model = dataclass_with(hint)
        return model, make_dataclass("Subclass", [("extra", hint, None)], bases=(model,))(value, draw(values))
    if shape == "init=False":
        model = make_dataclass("Model", [("value", hint), ("extra", hint, field(init=False, default=None))])
        record = model(value)
        record.extra = draw(st.none() | values)
        return model, record
    return (model := dataclass_with(hint)), model(value)
