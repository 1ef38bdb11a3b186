"""mypy and pyright infer the model of records."""

import pytest
from tests.harness.tree import ROOT
from tests.harness.type_checkers import CHECKERS, expect_only_marked_errors

PROGRAM = """
from dataclasses import dataclass, replace
from typing import assert_type

import tenure
from tenure._services.records.calls import AsyncRecordCalls, RecordCalls

@dataclass
class User:
    name: str

async def use(store: RecordCalls, aio: AsyncRecordCalls, tx: tenure.Transaction, view: tenure.Snapshot) -> None:
    users, awaited = store.records("users/", User), aio.records("users/", User)
    assert_type(users, tenure.Records[User])
    assert_type(users["ann"], User)
    assert_type(users.get("ann"), User | None)
    assert_type(users.get("ann", User("")), User)
    assert_type(users.pop("ann"), User)
    assert_type(dict(users.items()), dict[str, User])
    assert_type(users.update("ann", lambda user: replace(user, name=user.name.upper())), User)
    assert_type(next(users.watch()).value, User | None)
    assert_type(users.within(tx).pop("ann"), User)
    assert_type(awaited.within(view)["ann"], User)
    assert_type(await awaited.get("ann"), User | None)
    assert_type([pair async for pair in awaited.items()], list[tuple[str, User]])
    assert_type((await awaited.watch().next()).value, User | None)
    users["ann"] = {"name": "Ann"}  # wrong
    users.get(1)  # wrong
    users.update("ann", lambda user: user.name)  # wrong
    users.within(view)["ann"] = User("Ann")  # wrong
    await awaited.set("ann", "Ann")  # wrong
"""
API = ROOT / "src/tenure/_api"
MODULES = [
    API.parent / "__init__.py",
    API / "snapshots.py",
    API / "transactions.py",
    *(API.parent / "_services/records").glob("*.py"),
]


@pytest.mark.uninstrumented
@pytest.mark.parametrize("checker", CHECKERS)
def test_type_checker_sees_the_model(tmp_path, checker):
    expect_only_marked_errors(checker, PROGRAM, tmp_path, MODULES)
