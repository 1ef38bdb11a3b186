"""Compatibility with the formats introduced in release b13d4274.

The sample has the prefixes of caches' entries, marks of settings with URLs, cached results with declared types, and
records with aliases. Each is both in a snapshot and in the log after it. The writer was killed.
"""

import dataclasses
from datetime import date
from decimal import Decimal
from typing import NewType

import pytest
from tests.faults.samples import CONFIG, Sample, opened
from tests.integration.admin.endpoints import ask

import tenure
import tenure.admin
from tenure._api.databases import Database

CENTURY_S = 100 * 365 * 86400

type Cents = int
Customer = NewType("Customer", str)


@dataclasses.dataclass(frozen=True)
class Invoice:
    customer: Customer
    cents: Cents
    rate: Decimal
    day: date


def invoice_of(part: int) -> Invoice:
    return Invoice(Customer("ann"), 100 * part, Decimal("0.19"), date(2027, 1, part))


@pytest.fixture
def sample(tmp_path):
    return Sample("b13d4274", tmp_path)


@pytest.fixture(params=["services", "backup"])
def store(sample, request):
    with opened(sample, request.param) as store:
        yield store


def test_recorded_records_keep_their_bytes_when_read_and_written_again(store):
    invoices, stored = store.records("invoices/", Invoice), dict(store.items("invoices/"))
    assert dict(invoices.items()) == {str(part): invoice_of(part) for part in (1, 2)}
    for id, invoice in list(invoices.items()):
        invoices[id] = invoice
    assert dict(store.items("invoices/")) == stored


def test_recorded_results_of_another_function_are_neither_served_nor_in_the_way(store):
    def next_invoice(part: int) -> Invoice:
        return invoice_of(part + 1)

    cached = store.cached(name="invoice", ttl=CENTURY_S)(next_invoice)
    assert [cached(1), cached(2), cached(1)] == [invoice_of(2), invoice_of(3), invoice_of(2)]


def test_recorded_marks_mask_the_passwords_of_urls(store):
    with tenure.admin.serve(store) as endpoint:
        values = [row["value"] for row in ask(endpoint, "/page/keys", {"prefix": "mail"})[1]["keys"]]
    assert [("smtp://" in value, "hunter2" in value) for value in values] == [(True, False)] * 2


def test_recorded_prefixes_limit_eviction_to_the_caches_entries(sample):
    with tenure.open(sample.folder / "services", cluster="shop", members={1: "127.0.0.1:0"}, config=CONFIG) as store:
        cache = Database(store._backend, 1)
        assert [key.decode() for key in cache.keys(b"")] == sample.contents["database 1"]
        Database(store._backend, 0).write(b"TENURE.CONFIG", b"maxmemory", b"1")
        assert [key.decode() for key in cache.keys(b"")] == sample.contents["what stays of it in a full store"]
