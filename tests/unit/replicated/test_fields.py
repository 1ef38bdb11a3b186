"""Tests for loading dataclass, pydantic and attrs objects stored by another version of their class."""

import collections
import dataclasses
import itertools
import pickle
import re
import sys
import uuid
from dataclasses import field

import pytest

from tenure.replicated import _unpickling
from tenure.replicated._loading import loads
from tenure.replicated._machine import CallEncoder
from tenure.replicated._pickling import dumps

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
def test_existing_fields_keep_their_values_and_new_fields_get_defaults(define, before, after):
    item = define(before, "name", "cents")(name="hat", cents=30)
    data = dumps([item, item, dataclasses.replace(item)])
    assert pickle.loads(data)[0] == item, "release 3dd9f532 reads the same bytes"
    tags = field(default_factory=lambda: collections.defaultdict(list))
    later = define(after, "cents", ("note", "none"), "name", ("tags", tags))
    first, same, other = loads(data)
    assert first == other == later(name="hat", cents=30)
    assert first is same
    assert first.tags is not other.tags


def test_set_members_are_converted_before_hashing(define):
    data = dumps({define("both", "name")(name="hat")})
    assert define("both", ("size", 1), "name")(name="hat") in loads(data)


def test_field_can_be_added_to_an_empty_class(define):
    data = dumps(define("slots")())
    define("slots", ("size", 1))
    assert loads(data).size == 1


def test_the_arguments_of_a_logged_call_are_converted_too(define):
    call = CallEncoder("add").encode((define("both", "name", "cents")(name="hat", cents=30),), {})
    later = define("both", ("size", 1), "name", "cents")
    assert loads(call) == ("add", (later(name="hat", cents=30),), {})


@pytest.mark.parametrize(
    ("new", "why"),
    [
        ("id", "has no default"),
        (("id", field(default_factory=uuid.uuid4)), "does not return an empty container"),
        (("id", field(default_factory=lambda: [1])), "does not return an empty container"),
    ],
)
@pytest.mark.parametrize("form", ["plain", "both"])
def test_new_field_without_a_safe_default_warns_or_raises(define, caplog, form, new, why):
    data = dumps(define(form, "name")(name="hat"))
    define(form, new, "name")
    item = loads(data)
    assert (item.name, hasattr(item, "id")) == ("hat", False)
    assert re.search(rf"Item\.id, and .*{why}", caplog.text)
    define(form, new)
    with pytest.raises(pickle.UnpicklingError, match=r"Item\.id, and it may be name under another name"):
        loads(data)


def test_loading_does_not_call_a_stateful_default_factory(define):
    data = dumps(define("plain", "name")(name="hat"))
    later = define("plain", "name", ("id", field(default_factory=itertools.count(1).__next__)))
    loads(data)
    assert later(name="coat").id == 1


def test_unknown_field_is_kept_unless_the_class_has_slots(define, caplog):
    data = dumps(define("plain", "size", "name")(size=1, name="hat"))
    define("plain", "name")
    assert vars(loads(data)) == {"size": 1, "name": "hat"}
    assert define("both", "name")(name="hat") == loads(data)
    assert "Item has no field size in the current code" in caplog.text
    define("both", "name", ("length", 0))
    with pytest.raises(pickle.UnpicklingError, match=r"Item\.length, and it may be size under another name"):
        loads(data)


def test_class_with_setstate_is_not_converted(define):
    data = dumps(define("plain", "name")(name="hat"))
    define("plain", "title", namespace={"__setstate__": lambda self, state: setattr(self, "title", state["name"])})
    assert loads(data).title == "hat"


@pytest.mark.parametrize("form", FORMS)
def test_a_field_may_become_a_property(define, form):
    data = dumps(define(form, "cents", "total")(cents=30, total=0))
    define(form, "cents", namespace={"total": property(lambda item: 2 * item.cents)})
    assert loads(data).total == 60


# ---- pydantic and attrs

LIBRARIES = {
    "model": ("class Item(pydantic.BaseModel):", "[]"),
    "frozen model": ("class Item(pydantic.BaseModel, frozen=True):", "pydantic.Field(default_factory=list)"),
    "dataclass of pydantic": ("@pydantic.dataclasses.dataclass\nclass Item:", "pydantic.Field(default_factory=list)"),
    "attrs": ("@attrs.define\nclass Item:", "attrs.Factory(list)"),
    "attrs without slots": ("@attrs.frozen(slots=False)\nclass Item:", "attrs.Factory(list)"),
    "dataclass": ("@dataclasses.dataclass(slots=True)\nclass Item:", "dataclasses.field(default_factory=list)"),
}
# Plain pickle mimics releases without field layouts: 3dd9f532, and 103f9ecf for these classes.
WRITERS = pytest.mark.parametrize("write", [dumps, pickle.dumps], ids=["with layouts", "without"])


@pytest.fixture
def written(monkeypatch):
    def version(head, *lines):
        # Wheels are tested without pydantic, which has no binary for some new versions of Python.
        source = "\n    ".join([head, *lines])
        libraries = {name: pytest.importorskip(name) for name in ("attrs", "pydantic") if name in source}
        namespace = {"__name__": __name__, "dataclasses": dataclasses, "Usage": Usage, **libraries}
        exec(compile(source, "item", "exec", dont_inherit=True), namespace)
        monkeypatch.setattr(sys.modules[__name__], "Item", namespace["Item"], raising=False)
        return namespace["Item"]

    return version


@WRITERS
@pytest.mark.parametrize("library", LIBRARIES)
def test_converted_object_equals_a_newly_constructed_one(written, library, write):
    head, empty = LIBRARIES[library]
    former = written(head, "name: str", "cents: int = 0")
    data = write([former(name="hat", cents=30), former(name="coat")])
    later = written(head, "name: str", "size: int = 1", f"tags: list = {empty}", "cents: int = 0")
    hat, coat = loads(data)
    new = [later(name="hat", cents=30), later(name="coat")]
    assert ([hat, coat], repr([hat, coat])) == (new, repr(new))
    assert hat.tags is not coat.tags
    if "BaseModel" in head:
        assert (hat.model_dump_json(), hat.model_fields_set) == (new[0].model_dump_json(), {"name", "cents"})


class Usage:
    """A mutable, hashable value."""


@WRITERS
@pytest.mark.parametrize(
    ("library", "name", "default", "is_shared"),
    [
        ("model", "_usage", "Usage()", False),
        ("model", "_usage", "pydantic.PrivateAttr(Usage())", False),
        ("model", "usage", "([],)", False),
        ("model", "usage", "Usage()", True),
        ("dataclass of pydantic", "usage", "([],)", False),
        ("dataclass of pydantic", "usage", "Usage()", True),
        ("dataclass", "usage", "([],)", True),
        ("attrs", "usage", "([],)", True),
    ],
)
def test_old_objects_share_a_default_only_if_new_ones_do(written, write, library, name, default, is_shared):
    head, _ = LIBRARIES[library]
    former = written(head, "name: str")
    data = write([former(name="hat"), former(name="coat")])
    later = written(head, "name: str", f"{name}: object = {default}")
    for hat, coat in ([later(name="hat"), later(name="coat")], loads(data)):
        assert (getattr(hat, name) is getattr(coat, name)) is is_shared


@WRITERS
@pytest.mark.parametrize(
    "head", ["class Item(pydantic.BaseModel, frozen=True):", "@attrs.frozen(cache_hash=True)\nclass Item:"]
)
def test_pydantic_and_attrs_set_members_are_converted_before_hashing(written, head, write):
    data = write({written(head, "name: str")(name="hat")})
    assert written(head, "name: str", "size: int = 1")(name="hat") in loads(data)


@WRITERS
@pytest.mark.parametrize(
    ("library", "default"),
    [
        ("model", "pydantic.Field('1', validate_default=True)"),
        ("model", "pydantic.Field(default_factory=lambda data: [])"),
        ("attrs", "attrs.field(default='1', converter=int)"),
        ("attrs", "attrs.Factory(lambda self: [], takes_self=True)"),
    ],
)
def test_computed_default_leaves_the_new_field_unset(written, caplog, library, default, write):
    data = write(written(LIBRARIES[library][0], "name: str")(name="hat"))
    written(LIBRARIES[library][0], "name: str", f"size: object = {default}")
    assert not hasattr(loads(data), "size")
    assert "Item.size, and pydantic or attrs converts or computes its default" in caplog.text


@WRITERS
def test_private_and_extra_attributes_of_a_model_are_kept_and_added(written, write):
    head = "class Item(pydantic.BaseModel, extra='allow'):"
    item = written(head, "name: str", "_uses: int = 0")(name="hat", size=3, color="red")
    item._uses = 7
    data = write(item)
    written(head, "name: str", "size: int = 1", "_uses: int = 0", "_notes: list = []", "_lazy: int")
    item = loads(data)
    assert (item.model_dump(), item._uses, item._notes) == ({"name": "hat", "size": 3, "color": "red"}, 7, [])


@pytest.mark.parametrize(("before", "after"), list(itertools.permutations(["model", "attrs", "dataclass"], 2)))
def test_class_can_switch_between_pydantic_attrs_and_dataclass(written, before, after):
    data = dumps(written(LIBRARIES[before][0], "name: str")(name="hat"))
    assert written(LIBRARIES[after][0], "name: str", "size: int = 1")(name="hat") == loads(data)


def test_objects_without_a_layout_always_load(written, caplog):
    """Existing directories may hold such objects."""
    data = pickle.dumps(written("@attrs.define\nclass Item:", "name: str")(name="hat"))
    written("@attrs.define\nclass Item:", "title: str")
    assert not hasattr(loads(data), "title")
    assert "lack the field Item.title" in caplog.text


def test_legacy_pickle_gets_no_default_for_possibly_renamed_field(written, caplog):
    data = pickle.dumps(written("@attrs.define\nclass Item:", "cents: int")(cents=3000))
    written("@attrs.define\nclass Item:", "balance: int = 0")
    assert not hasattr(loads(data), "balance")
    assert "Item.balance, and it may be cents under another name" in caplog.text


def test_removed_attrs_field_in_legacy_pickle_is_logged(written, caplog):
    data = pickle.dumps(written("@attrs.define\nclass Item:", "name: str", "cents: int")("hat", 30))
    assert written("@attrs.define\nclass Item:", "name: str")("hat") == loads(data)
    assert "has no field cents in the current code" in caplog.text


@pytest.mark.parametrize("declared", ["cents", ("cents", 0)], ids=["required", "with a default"])
def test_descriptor_field_in_legacy_pickle_is_not_reported_missing(define, caplog, declared):
    cls = define("plain", declared)
    cls.cents = property(lambda self: self.kept, lambda self, value: setattr(self, "kept", value))
    assert vars(loads(pickle.dumps(cls(cents=30)))) == {"kept": 30}
    assert not caplog.text


def test_tuple_state_from_old_attrs_versions_still_loads(written):
    cls = written("@attrs.define\nclass Item:", "name: str", "cents: int")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cls, "__getstate__", lambda item: (item.name, item.cents))
        data = pickle.dumps(cls("hat", 30))
    assert loads(data) == cls("hat", 30)


@pytest.mark.parametrize("library", LIBRARIES)
def test_unchanged_classes_are_not_converted(written, monkeypatch, library):
    monkeypatch.setattr(_unpickling, "ConvertingUnpickler", None)
    item = written(LIBRARIES[library][0], "name: str")(name="hat")
    assert loads(CallEncoder("add").encode((item,), {}))[1] == (item,) == (loads(dumps(item)),)
    assert loads(dumps([type(item)], owner := object()), owner) == [type(item)]
    assert loads(dumps(item, owner), owner) == item
