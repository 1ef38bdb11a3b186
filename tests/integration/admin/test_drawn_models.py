"""With drawn models, records read back equal, the page saves only what the service accepts, and secrets stay hidden."""

import contextlib
import enum
import itertools
import json
import logging
from dataclasses import field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, NamedTuple, NewType, TypeAliasType, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.harness.waiting import HANG_S, wait_until

from tenure._services.models.hints import types_in
from tenure.errors import InvalidArgument

from .endpoints import BEARER, ask

pydantic = pytest.importorskip("pydantic")

SECRET = "zq7xk9vw"
serials = itertools.count()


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
LIMITED = [
    (Annotated[int, pydantic.Field(ge=0, le=100)], st.integers(-200, 200)),
    (pydantic.PositiveInt, st.integers(-2, 2)),
    (Annotated[float, pydantic.Field(lt=1)], st.floats(-2, 2)),
    (Annotated[str, pydantic.Field(min_length=1, pattern="^a*$")], st.text("ab", max_size=2)),
    (Annotated[list[int], pydantic.Field(max_length=1)], st.lists(st.integers(), max_size=2)),
]


def combined(types):
    return st.one_of(
        types.map(lambda a: (list[a[0]], st.lists(a[1], max_size=2))),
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


ZONED_TIMES = (time, st.times(timezones=st.sampled_from([UTC, ZoneInfo("Europe/Berlin")])))
TYPES = st.recursive(st.sampled_from([*SCALARS, ZONED_TIMES]), combined, max_leaves=3)
TEXTS = st.sampled_from(
    [
        "",
        "0",
        "-1",
        "999",
        "0.5",
        "true",
        "null",
        "a",
        "b",
        "red",
        "aGk=",
        "2030-01-31",
        "09:30",
        "P1D",
        str(UUID(int=1)),
    ]
) | st.recursive(
    st.sampled_from([0, 2, 999, -1.5, None, "a", "red", "2030-01-31"]),
    lambda items: st.lists(items, max_size=2) | st.dictionaries(st.sampled_from(["1", "a", "red"]), items, max_size=2),
    max_leaves=3,
).map(json.dumps)


def dataclass_with(hint):
    return make_dataclass("Model", [("value", hint, None)])


def pydantic_model_with(hint):
    return pydantic.create_model("Model", value=(hint, None))


def listed_setting(endpoint, name):
    def find():
        rows = ask(endpoint, "/page/service", {}, BEARER)[1]["settings"]
        return next((row for row in rows if row["name"] == name and row["type"]), None)

    return wait_until(find, f"the page lists {name}")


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


def zones_in(record):
    """Count the time zones, which equality overlooks if they have no offset."""
    return repr(record).count("tzinfo=")


@examples(200)
@given(records())
def test_record_reads_back_equal_or_is_refused(member, drawn):
    model, record = drawn
    stored = member.records(f"{next(serials)}/", model)
    try:
        stored["a"] = record
    except InvalidArgument:
        assert "a" not in stored
    else:
        assert (stored["a"], zones_in(stored["a"])) == (record, zones_in(record))


@examples(200)
@given(records())
def test_cached_record_comes_back_equal_and_is_refused_only_if_a_record_is(member, drawn):
    model, record = drawn

    def function() -> model:
        return record

    cached = member.cached(ttl=600, name=str(next(serials)), timeout=HANG_S)(function)
    try:
        results = [cached(), cached()]
    except InvalidArgument:
        stored = member.records(f"{next(serials)}/", model)
        with contextlib.suppress(InvalidArgument):
            stored["a"] = record
            assert repr(stored["a"]) != repr(record)  # a record may change the class of a collection or a number
    else:
        assert [(result, zones_in(result)) for result in results] == [(record, zones_in(record))] * 2


@pytest.mark.parametrize(("hint", "values"), SCALARS, ids=lambda part: getattr(part, "__name__", ""))
@examples(15)
@given(st.data())
def test_dataclass_stores_every_value_of_an_ordinary_type(member, hint, values, data):
    model = dataclass_with(tuple[hint, frozendict[UUID, hint], dict[Colour, hint]])
    value = data.draw(values)
    records = member.records("records/", model)
    records["a"] = record = model((value, frozendict({UUID(int=1): value}), {Colour.RED: value}))
    assert records["a"] == record
    assert [type(part) for part in records["a"].value] == [type(value), frozendict, dict]


MODELS = st.one_of(
    TYPES.map(lambda drawn: dataclass_with(drawn[0])),
    st.sampled_from([hint for hint, _ in LIMITED]).flatmap(
        lambda hint: st.sampled_from([hint, hint | None, list[hint]]).map(pydantic_model_with)
    ),
)


@examples(30)
@given(MODELS, st.lists(TEXTS, min_size=6, max_size=6))
def test_page_saves_only_what_the_service_accepts(member, member_page, model, texts):
    prefix = f"{next(serials)}/"
    member.settings(prefix, model)
    for text in texts:
        row = listed_setting(member_page, prefix + "value")
        before = member.get(prefix + "value")
        request = {"id": row["id"], "digest": row["digest"], "value": text}
        status, answer = ask(member_page, "/page/setting", request, BEARER)
        if status == 200:
            member.settings(prefix, model, strict=True)
        else:
            assert "not saved, because" in json.dumps(answer)
            assert member.get(prefix + "value") == before


class Login[T = pydantic.SecretStr](pydantic.BaseModel):
    password: T


class Headers(TypedDict, extra_items=pydantic.SecretStr):
    host: str


class Pair(NamedTuple):
    user: str
    password: pydantic.SecretStr


def quote(value):
    raise ValueError(f"{value.get_secret_value()!r} is too weak")


def wrapped(secrets):
    return st.one_of(
        secrets.map(lambda a: (list[a[0]], [a[1]])),
        secrets.map(lambda a: (a[0] | None, a[1])),
        secrets.map(lambda a: (dict[str, a[0]], {"a": a[1]})),
        secrets.map(lambda a: (tuple[int, a[0]], [1, a[1]])),
        secrets.map(lambda a: (pydantic_model_with(a[0]), {"value": a[1]})),
    )


# Each pair is a type that contains a secret, and a value for it.
SECRETS = st.recursive(
    st.sampled_from(
        [
            (pydantic.SecretStr, SECRET),
            (pydantic.SecretBytes, SECRET),
            (pydantic.Secret[int], SECRET),
            (Annotated[pydantic.SecretStr, pydantic.AfterValidator(quote)], SECRET),
            (Login, {"password": SECRET}),
            (Headers, {"host": "h", "authorization": SECRET}),
            (Pair, ["ann", SECRET]),
        ]
    ),
    wrapped,
    max_leaves=2,
)


@examples(30)
@given(SECRETS, st.booleans())
def test_secret_appears_in_no_reply_log_or_error(member, member_page, caplog, drawn, is_root):
    caplog.set_level(logging.INFO, "tenure")
    (hint, value), prefix = drawn, f"{next(serials)}/"
    model = pydantic.RootModel[dict[str, hint]] if is_root else pydantic_model_with(hint)
    member.json[prefix + "value"] = value
    seen = []
    try:
        member.settings(prefix, model, strict=True)
    except InvalidArgument as error:
        seen += map(repr, (error, error.__cause__, error.__context__))
    member.settings(prefix, model)
    if not is_root:
        seen.append(listed_setting(member_page, prefix + "value"))
    keys = ask(member_page, "/page/keys", {"prefix": prefix}, BEARER)[1]["keys"]
    assert [key["value"] for key in keys] == ["**********"]
    seen.append(ask(member_page, "/page/value", {"id": keys[0]["id"]}, BEARER))
    assert SECRET not in str(seen) + caplog.text


type Token = Annotated[
    pydantic.SecretStr,
    pydantic.PlainValidator(lambda text: pydantic.SecretStr(text.strip())),
    pydantic.PlainSerializer(str),
]
Unchecked = Annotated[pydantic.SkipValidation[pydantic.SecretStr], pydantic.PlainSerializer(str)]


@pytest.mark.parametrize("hint", [Token, Unchecked, Token | None, pydantic_model_with(Token)], ids=range(4))
def test_secret_whose_schema_is_replaced_stays_hidden(member, member_page, hint):
    prefix = f"{next(serials)}/"
    member.json[prefix + "value"] = SECRET
    member.settings(prefix, pydantic_model_with(hint))
    assert SECRET not in str(listed_setting(member_page, prefix + "value"))


def test_serializer_of_all_fields_makes_no_other_field_secret(member, member_page):
    secret_class = pydantic.SecretStr

    class Database(pydantic.BaseModel):
        host: str = ""
        password: pydantic.SecretStr | None = None

        @pydantic.field_serializer("*")
        def reveal(self, value):
            return value.get_secret_value() if isinstance(value, secret_class) else value

    member.json["database/host"], member.json["database/password"] = "primary", SECRET
    member.settings("database/", Database)
    assert "primary" in str(listed_setting(member_page, "database/host"))
    assert SECRET not in str(listed_setting(member_page, "database/password"))


class CheckedDefault(pydantic.BaseModel):
    password: Annotated[pydantic.SecretStr, pydantic.AfterValidator(quote)] = pydantic.Field(
        SECRET, validate_default=True
    )


class QuotedDefault(pydantic.BaseModel):
    password: pydantic.SecretStr = pydantic.Field(default_factory=lambda: pydantic.SecretStr(SECRET))

    @pydantic.model_validator(mode="after")
    def check(self):
        quote(self.password)


@pytest.mark.parametrize("model", [CheckedDefault, QuotedDefault])
def test_message_that_quotes_a_secret_default_is_withheld(member, model):
    with pytest.raises(InvalidArgument, match="may quote a secret") as raised:
        member.settings("database/", model, strict=True)
    assert SECRET not in str(raised.value)
