"""The admin page judges a setting's value as the service does, although it has only the field's notice."""

import enum
import json
import sys
import types
from dataclasses import dataclass, make_dataclass
from datetime import date, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal

import pytest

from tenure._api.holders import MAX_NOTE_BYTES, held_from
from tenure._observation.setting_values import editable_text, type_error
from tenure._services.models.converters import Unfit
from tenure._services.settings.catalog import Field, parse_field_notice
from tenure._services.settings.fields import describe_fields
from tenure._services.settings.models import ModelBuilder


class Theme(enum.Enum):
    LIGHT = "light"
    DARK = 1


@dataclass
class Host:
    name: str
    port: int = 80


HINTS = [
    int, float, bool, str, Any, Theme, Literal["a", 1], int | None, str | None, int | str, Theme | None, list[int],
    tuple[str, ...], frozenset[Theme], dict[str, float], Host, list[Host], dict[str, list[Host | None]],
]  # fmt: skip
VALUES = [
    b"", b"1", b"5O", b"1.10", b"1e999", b"true", b"null", b"a", b'"a"', b'"1"', b'"null"', b'"\\"a\\""', b"light",
    b'"a\\r\\nb"', b"a\r\nb", b"[]", b"[1]", b'["light"]', b"[1,", b"{}", b'{"a": 1}', b'{"name": "a"}', b'{"port": 1}',
    b'[{"name": "a", "port": "x"}]', b'{"a": [null, {"name": "b"}]}', b"[" * 5000, b"9" * 400,
]  # fmt: skip


def published(model):
    """Return the model's first field as the page reads it from the notice."""
    note = next(iter(describe_fields(model).values())).encode()
    assert len(note) <= MAX_NOTE_BYTES
    return parse_field_notice(held_from([b"", 0, 0, 0, note]))


def read(model, value):
    try:
        return ModelBuilder(model).build({"value": value})
    except Unfit:
        return None


def pydantic_model(hint, **options):
    return pytest.importorskip("pydantic").create_model("Model", value=(hint, ...), **options)


@pytest.mark.parametrize("hint", HINTS, ids=str)
def test_page_accepts_exactly_what_a_dataclass_accepts(hint):
    field = published(model := make_dataclass("Model", [("value", hint)]))
    assert [value for value in VALUES if (type_error(field, value) is None) != (read(model, value) is not None)] == []


@pytest.mark.parametrize("hint", HINTS, ids=str)
def test_page_accepts_nothing_that_pydantic_rejects_and_a_spelling_of_all_it_accepts(hint):
    field = published(model := pydantic_model(hint))
    for value in VALUES[:-2]:
        if (instance := read(model, value)) is None:
            assert type_error(field, value), value
        else:
            assert type_error(field, json.dumps(instance.model_dump(mode="json")["value"]).encode()) is None, value


@pytest.mark.parametrize("hint", HINTS, ids=str)
@pytest.mark.parametrize("make", [pydantic_model, lambda hint: make_dataclass("Model", [("value", hint)])])
def test_saving_the_editors_text_never_changes_the_value(make, hint):
    field = published(model := make(hint))
    for value in VALUES:
        if (before := read(model, value)) is not None and (text := editable_text(field, value)) is not None:
            assert read(model, text.replace("\r\n", "\n").encode()) == before, value


def test_half_of_a_surrogate_pair_stays_escaped_in_the_editor():
    assert editable_text(published(pydantic_model(str)), rb'"cut \ud83d"') == r'"cut \ud83d"'


@pytest.mark.parametrize(
    ("hint", "default", "text"),
    [
        (str, "true", "true"),
        (str, "", ""),
        (str | None, "null", '"null"'),
        (int | str, "1", '"1"'),
        (str, "é" * 999, None),
    ],
)
def test_default_is_quoted_only_if_it_would_be_misread(hint, default, text):
    assert editable_text(published(make_dataclass("Model", [("value", hint, default)])), None) == text


def test_pydantic_types_are_checked_with_its_parser():
    pydantic = pytest.importorskip("pydantic")
    for hint, good in (
        (date, b"2030-01-31"),
        (timedelta, b"90"),
        (Decimal, b"1.10"),
        (pydantic.HttpUrl, b"http://a.test"),
    ):
        field = published(pydantic_model(hint))
        assert (type_error(field, good), bool(type_error(field, b"5O"))) == (None, True)
    assert type_error(published(pydantic_model(pydantic.PositiveInt)), b"5O")
    assert type_error(published(pydantic_model(list[pydantic.SecretStr])), b"[1]")


def test_input_that_a_validator_converts_is_not_refused():
    pydantic = pytest.importorskip("pydantic")

    def split(text):
        return text.split(",")

    converted = Annotated[list[int], pydantic.BeforeValidator(split)]
    by_field = pydantic.field_validator("value", mode="before")(split)
    by_model = pydantic.model_validator(mode="before")(lambda fields: {"value": split(fields["value"])})
    models = [pydantic_model(converted), pydantic_model(converted | None)]
    models += [pydantic_model(list[int], __validators__={"split": one}) for one in (by_field, by_model)]
    for model in models:
        assert (read(model, b"1,2").value, type_error(published(model), b"1,2")) == ([1, 2], None)


def test_nested_value_is_accepted_under_any_key_and_in_any_form_that_its_model_reads():
    pydantic = pytest.importorskip("pydantic")
    from pydantic_core.core_schema import no_info_before_validator_function

    def as_fields(value):
        return {"host_name": value} if isinstance(value, str) else value

    class FromText(pydantic.BaseModel):
        host_name: str

        @classmethod
        def __get_pydantic_core_schema__(cls, source, handler):
            return no_info_before_validator_function(as_fields, handler(source))

    aliased = pydantic.Field(alias="hostName")
    by_name = pydantic.create_model("Host", host_name=(str, aliased), __config__={"populate_by_name": True})
    by_alias = make_dataclass("Host", [("host_name", Annotated[str, aliased])])
    for host, value in ((by_name, b'{"host_name": "a"}'), (by_alias, b'{"hostName": "a"}'), (FromText, b"a")):
        model = pydantic_model(host)
        assert (read(model, value).value.host_name, type_error(published(model), value)) == ("a", None)


def test_type_too_large_for_a_notice_is_checked_in_outline():
    wide = make_dataclass("Wide", [(f"field_{number}", int, 0) for number in range(200)])
    field = published(make_dataclass("Model", [("value", list[wide])]))
    assert (type_error(field, b"[{}]"), type_error(field, b"1")) == (None, "expected list, not int")


@pytest.mark.parametrize("shape", ["{", "[]", '["fields",{"a":[[]]},[[]]]', '["any of",[{}]]', '"newer"', "[" * 900])
def test_malformed_or_unknown_shape_does_not_break_the_page(shape):
    assert type_error(Field("Odd", shapes=(shape,)), b'{"a": 1, "[]": 2}') is None


def test_notice_differs_from_the_last_releases_only_in_its_first_line():
    """Processes on that release replace a notice whose other lines differ from their own."""
    note = describe_fields(make_dataclass("Model", [("value", int, 1)]))["value"].encode()
    assert note == b'"int"\n{"type": "int", "default": "1", "choices": []}'


@pytest.mark.parametrize(
    "alias", ["T", "T | None", "list[T]", "Annotated[T, 'note']", "T | list[Alias[T]]", "dict[str, Maybe[T]]"]
)
def test_generic_alias_hides_a_secret_and_keeps_the_digits_of_a_decimal(alias):
    pydantic = pytest.importorskip("pydantic")
    scope = {"Annotated": Annotated, "SecretStr": pydantic.SecretStr}
    exec(f"type Maybe[U] = U | None\ntype Alias[T] = {alias}", scope)
    assert published(pydantic_model(scope["Alias"][pydantic.SecretStr])).is_secret
    exec("type Token = Alias[SecretStr]", scope)  # the page cannot tell from the name of this type
    assert published(pydantic_model(scope["Token"])).is_secret
    assert not published(pydantic_model(scope["Alias"][str])).is_secret

    number = "1.00000000000000000001"
    stored = {"list": f"[{number}]", "dict": f'{{"a": {number}}}'}.get(alias[:4], number)
    assert number in repr(read(pydantic_model(scope["Alias"][Decimal]), stored.encode()).value)


@pytest.mark.parametrize("alias", ["Box[U]", "Box[U] | None", "list[Box[U]]"])
def test_alias_of_a_generic_model_hides_a_secret(monkeypatch, alias):
    pytest.importorskip("pydantic")
    monkeypatch.setitem(sys.modules, "generic_models", module := types.ModuleType("generic_models"))
    source = f"import pydantic\nclass Box[T](pydantic.BaseModel): item: T\ntype Alias[U] = {alias}"
    exec(source + "\ntype Token = Alias[pydantic.SecretStr] | None\ntype Name = Alias[str]", vars(module))
    assert published(pydantic_model(module.Token)).is_secret
    assert not published(pydantic_model(module.Name)).is_secret


FORWARD_REFERENCES = """
import decimal, pydantic

{decorator}
class Model{base}:
    value: "Database"

{decorator}
class Database{base}:
    login: "Login"

class Login(pydantic.BaseModel):
    password: pydantic.SecretStr
    credit: decimal.Decimal
"""


@pytest.mark.parametrize(
    "kind",
    [{"base": "(pydantic.BaseModel)", "decorator": ""}, {"base": "", "decorator": "@pydantic.dataclasses.dataclass"}],
    ids=["model", "dataclass"],
)
def test_class_defined_after_the_model_hides_a_secret_and_keeps_the_digits_of_a_decimal(monkeypatch, kind):
    def define():
        monkeypatch.setitem(sys.modules, "forward_models", module := types.ModuleType("forward_models"))
        exec(FORWARD_REFERENCES.format(**kind), vars(module))
        return module.Model

    pytest.importorskip("pydantic")
    assert published(define()).is_secret
    stored = b'{"login": {"password": "a", "credit": 1.00000000000000000001}}'
    assert read(define(), stored).value.login.credit == Decimal("1.00000000000000000001")


def test_pydantic_model_depends_only_on_the_keys_of_its_fields_unless_it_can_see_others():
    pydantic = pytest.importorskip("pydantic")

    class Plain(pydantic.BaseModel, alias_generator=str.upper):
        size: int = 1
        host: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("server", pydantic.AliasPath("mail", 0)))

    class Keeps(Plain, extra="allow"): ...

    class Rejects(Plain, extra="forbid"): ...

    class Renames(Plain):
        rename = pydantic.model_validator(mode="before")(classmethod(lambda _, values: values))

    class Initializes(Plain):
        def __init__(self, **values):
            super().__init__(SIZE=len(values))

    assert ModelBuilder(Plain).names == {"size", "SIZE", "host", "server", "mail"}
    assert ModelBuilder(pydantic.dataclasses.dataclass(make_dataclass("Sizes", [("size", int)]))).names == {"size"}
    for model in (Keeps, Rejects, Renames, Initializes, pydantic.RootModel[dict[str, int]], pydantic.RootModel[Keeps]):
        assert ModelBuilder(model).names is None, model
