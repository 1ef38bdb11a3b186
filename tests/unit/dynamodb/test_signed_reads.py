"""The GetItem fast path must accept only signatures that the general path accepts."""

import hmac
import re
import time
from datetime import UTC, datetime
from hashlib import sha256

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.harness.dynamo import Database

from tenure.adapters.dynamodb.front import Front
from tenure.adapters.dynamodb.signature import Verifier

KEYS = {"AKIDONE": "first secret", "AKID/TWO": "second/secret"}
BODY = b'{"TableName": "things", "Key": {"p": {"S": "one"}}}'
NOW = datetime(2026, 12, 23, 0, 5, tzinfo=UTC).timestamp()  # just after midnight, so skew can change the date
TARGET = "DynamoDB_20120810.GetItem"


class Guarded:
    """Runs both paths with one verifier, whose caches persist across requests."""

    def __init__(self, db: Database) -> None:
        self.db = db
        self.verifier = Verifier(KEYS)
        self.front = Front(db.service, self.verifier)

    def both(self, data: bytes) -> tuple[bytes | None, bytes]:
        """The answers of the fast path and of the general path."""
        return self.db.both_ways(self.front, data)

    def is_let_in(self, data: bytes) -> bool:
        """Return whether the fast path accepts the request, and check that both paths agree."""
        short, general = self.both(data)
        assert short is None or short == general
        assert (short is not None) == general.startswith(b"HTTP/1.1 200")
        return short is not None


@pytest.fixture(scope="module")
def guarded():
    database = Database()
    database.table()
    database("PutItem", TableName="things", Item={"p": {"S": "one"}, "a": {"N": "1"}})
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(time, "time", lambda: NOW)
        yield Guarded(database)
    database.close()


@pytest.fixture(autouse=True)
def every_key(guarded):
    guarded.verifier.secrets = dict(KEYS)


def signed(
    key="AKIDONE",
    secret=None,
    skew=0,
    day=None,
    region="us-east-1",
    service="dynamodb",
    names=("content-type", "host", "x-amz-date", "x-amz-target"),
    more=(),
    after=(),
    form="AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}",
    altered=str,
    body=BODY,
    sent=None,
):
    """Build a SigV4-signed request. The headers in `after` are added after signing."""
    stamp = datetime.fromtimestamp(NOW + skew, UTC).strftime("%Y%m%dT%H%M%SZ")
    fields = [
        ("Host", "127.0.0.1:8000"),
        ("X-Amz-Target", TARGET),
        ("Content-Type", "application/x-amz-json-1.0"),
        ("X-Amz-Date", stamp),
        *more,
    ]
    said = {name.lower(): re.sub(" +", " ", value.strip()) for name, value in fields}
    lines = "".join(f"{name}:{said.get(name, '')}\n" for name in names)
    request = f"POST\n/\n\n{lines}\n{';'.join(names)}\n{sha256(body).hexdigest()}"
    scope = [day or stamp[:8], region, service, "aws4_request"]
    sealed = f"AWS4-HMAC-SHA256\n{stamp}\n{'/'.join(scope)}\n{sha256(request.encode()).hexdigest()}"
    derived = f"AWS4{KEYS.get(key, 'unknown') if secret is None else secret}".encode()
    for part in (*scope, sealed):
        derived = hmac.new(derived, part.encode(), sha256).digest()
    authorization = form.format(
        credential="/".join((key, *scope)), names=";".join(names), signature=altered(derived.hex())
    )
    fields += [("Authorization", authorization), *after]
    sent = body if sent is None else sent
    head = "".join(f"{name}: {value}\r\n" for name, value in fields)
    return f"POST / HTTP/1.1\r\n{head}Content-Length: {len(sent)}\r\n\r\n".encode("latin-1") + sent


@pytest.mark.parametrize(
    "how",
    [
        {},
        {"key": "AKID/TWO", "region": "eu-west-1"},
        {"skew": -900},
        {"skew": 900},
        {"form": "AWS4-HMAC-SHA256 SignedHeaders={names},Credential={credential},Signature={signature}"},
        {"names": ("host", "x-amz-security-token"), "more": [("X-Amz-Security-Token", "IQoJb3J/+=")]},
        {"names": ("host",), "after": [("User-Agent", "aws  sdk")]},
    ],
)
def test_requests_signed_by_sdks_take_the_fast_path(guarded, how):
    """The second request exercises the verifier's caches."""
    assert guarded.is_let_in(signed(**how))
    assert guarded.is_let_in(signed(**how))


@pytest.mark.parametrize(
    "how",
    [
        {"secret": "wrong"},
        {"key": "AKIDXXX"},
        {"skew": -901},
        {"skew": 901},
        {"day": "20261222"},
        {"sent": BODY.replace(b"one", b"two")},
        {"after": [("X-Amz-Date", "20261223T000501Z")]},
        {"after": [("Host", "elsewhere")]},
        {"altered": str.upper},
        {"altered": lambda signature: signature[:-1] + "g"},
        {"altered": lambda _: "0" * 64},
        {"form": "AWS4-HMAC-SHA512 Credential={credential}, SignedHeaders={names}, Signature={signature}"},
        {"form": "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, XSignature={signature}"},
        {"names": ("x-amz-date",)},
    ],
)
def test_a_badly_signed_request_is_refused_on_both_paths(guarded, how):
    assert guarded.is_let_in(signed())
    assert not guarded.is_let_in(signed(**how))
    assert guarded.is_let_in(signed())


def test_removed_or_changed_secret_is_rejected_immediately(guarded):
    """A cached signing key must not outlive its secret."""
    old, new = signed(), signed(secret="new secret")
    assert (guarded.is_let_in(old), guarded.is_let_in(new)) == (True, False)
    guarded.verifier.secrets["AKIDONE"] = "new secret"
    assert (guarded.is_let_in(old), guarded.is_let_in(new)) == (False, True)
    del guarded.verifier.secrets["AKIDONE"]
    assert (guarded.is_let_in(old), guarded.is_let_in(new)) == (False, False)
    assert guarded.is_let_in(signed("AKID/TWO"))
    guarded.verifier.secrets = {}
    assert not guarded.is_let_in(signed("AKID/TWO"))
    guarded.verifier.secrets = dict(KEYS)
    assert (guarded.is_let_in(old), guarded.is_let_in(new)) == (True, False)


def test_replaced_access_keys_take_effect_on_both_paths(guarded):
    front = Front(guarded.db.service, Verifier(KEYS))
    old, new = signed(), signed(secret="new secret")
    assert front.point_reads.answer(old)
    front.accept(Verifier({"AKIDONE": "new secret"}))
    assert front.point_reads.answer(old) is None
    assert front.point_reads.answer(new)


def test_previously_accepted_signature_expires(guarded, monkeypatch):
    data = signed()
    assert guarded.is_let_in(data)
    monkeypatch.setattr(time, "time", lambda: NOW + 901)
    assert not guarded.is_let_in(data)


@pytest.mark.parametrize("size", range(0, 131, 2))
def test_signature_is_verified_for_inputs_of_any_length(guarded, size):
    """Covers bodies, headers and scopes that end near a SHA-256 block boundary."""
    assert guarded.is_let_in(signed(body=BODY + b" " * size))
    assert guarded.is_let_in(signed(names=("host", "x-a"), more=[("X-A", "a" * (size + 1))]))
    assert guarded.is_let_in(signed(region="a" * (size + 1)))


def test_verification_works_after_the_signing_key_cache_overflows(guarded):
    requests = [signed(region=f"region-{number}", skew=number) for number in range(300)]
    assert all(guarded.is_let_in(request) for request in requests + requests[:3])


FORMS = [
    "AWS4-HMAC-SHA256 Credential={credential},SignedHeaders={names},Signature={signature}",
    "AWS4-HMAC-SHA256 Signature={signature}, Credential={credential}, SignedHeaders={names}",
    "AWS4-HMAC-SHA256   Credential={credential}, SignedHeaders={names}, Signature=0, Signature={signature}",
    "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}, Signature=0",
    "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature= {signature}",
    "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature=={signature}",
    "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders=host, SignedHeaders={names}, Signature={signature}",
    "{signature}",
]
FIELDS = st.tuples(
    st.sampled_from(["Host", "X-Amz-Date", "X-Amz-Target", "Authorization", "X-Extra", "x-extra", "Content-Type"]),
    st.sampled_from(["", "a", "a  b", " a ", "20261223T000500Z", TARGET, "127.0.0.1:8000", "\xe4", "a\tb"]),
)
NAMES = st.sampled_from(["host", "x-amz-date", "x-amz-target", "x-extra", "content-type", "x-missing", "HOST", ""])
ODDITIES = {
    "key": st.sampled_from([*KEYS, "AKIDXXX", "", "/"]),
    "secret": st.sampled_from([*KEYS.values(), "", "wrong"]),
    "skew": st.sampled_from([-901, -900, -400, -300, 0, 1, 900, 901, 86400]),
    "day": st.sampled_from(["20261222", "20261223", "2026", "2"]),
    "region": st.sampled_from(["eu-west-1", "", "a/b", "ä"]),
    "service": st.sampled_from(["s3", ""]),
    "names": st.lists(NAMES, max_size=5).map(tuple),
    "more": st.lists(FIELDS, max_size=2),
    "after": st.lists(FIELDS, max_size=2),
    "form": st.sampled_from(FORMS),
    "altered": st.sampled_from([str.upper, lambda text: text[1:], lambda text: text + "0", lambda text: " " + text]),
    "sent": st.sampled_from([BODY + b" ", BODY.replace(b"one", b"two"), b"{}", b""]),
}
ODD = st.one_of(
    st.just({}),
    *(st.fixed_dictionaries({name: what}) for name, what in ODDITIES.items()),
    st.fixed_dictionaries({}, optional=ODDITIES),
)
CUTS = st.tuples(st.integers(0, 620), st.integers(0, 3), st.binary(max_size=3) | st.sampled_from([b" ", b",", b"0"]))
SECRETS = st.sampled_from([KEYS, KEYS, KEYS, {}, {"AKIDONE": "wrong"}, {"AKIDONE": KEYS["AKID/TWO"], "": "", "/": ""}])


@pytest.mark.system
@settings(max_examples=1500)
@given(how=ODD, cut=st.none() | CUTS, secrets=SECRETS)
@example(how={}, cut=None, secrets=KEYS)
def test_fast_path_is_never_more_permissive_than_general_path(guarded, how, cut, secrets):
    guarded.verifier.secrets = dict(secrets)
    data = signed(**how)
    if cut is not None:
        at, size, instead = cut
        data = data[:at] + instead + data[at + size :]
    short, general = guarded.both(data)
    assert short is None or short == general
    assert how or cut or secrets != KEYS or short is not None
