"""With drawn models, the page saves only what the service accepts, and secrets stay hidden."""

import itertools
import json
import logging
from typing import Annotated, NamedTuple, TypedDict
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.harness.drawn_values import TYPES, dataclass_with, examples, pydantic_model_with
from tests.harness.waiting import wait_until

from tenure.errors import InvalidArgument

from .endpoints import BEARER, ask

pydantic = pytest.importorskip("pydantic")

SECRET = "zq7xk9vw"
serials = itertools.count()


LIMITED = [
    (Annotated[int, pydantic.Field(ge=0, le=100)], st.integers(-200, 200)),
    (pydantic.PositiveInt, st.integers(-2, 2)),
    (Annotated[float, pydantic.Field(lt=1)], st.floats(-2, 2)),
    (Annotated[str, pydantic.Field(min_length=1, pattern="^a*$")], st.text("ab", max_size=2)),
    (Annotated[list[int], pydantic.Field(max_length=1)], st.lists(st.integers(), max_size=2)),
]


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


def listed_setting(endpoint, name):
    def find():
        rows = ask(endpoint, "/page/service", {}, BEARER)[1]["settings"]
        return next((row for row in rows if row["name"] == name and row["type"]), None)

    return wait_until(find, f"the page lists {name}")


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
