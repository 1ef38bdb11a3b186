"""URL parsing: equivalent spellings, and errors that give the cause without revealing the password."""

import contextlib
import traceback
from pathlib import Path
from urllib.parse import quote

import pytest
from hypothesis import given
from hypothesis import strategies as st

import tenure
from tenure._configuration.locations import Directory, location_of
from tenure.engine._network.urls import MembersUrl, PostgresqlUrl, parse_url, without_password
from tenure.errors import CredentialsError, InvalidArgument


@pytest.mark.parametrize(
    "typed",
    [
        "tenure://:se%40same@a:7121,[::1]:6379",
        "tenure://:se@same@a:7121,[::1]/",
        "TENURE://se@same@a:7121,[::1]",
        "redis://default:se%40same@a:7121,[::1]/0",
        "tenure://a:7121,[::1]?password=se@same&shared=true",
        '"tenure://:se@same@a:7121,[::1]"',
        " 'tenure://:se@same@a:7121,[::1]'\r\n",
    ],
)
def test_equivalent_url_spellings_parse_identically(typed, variables):
    variables(url=typed)
    assert location_of(None) == location_of(typed) == MembersUrl(("a:7121", "[::1]:6379"), "se@same")


@pytest.mark.parametrize(
    ("typed", "for_libpq"),
    [
        ("postgres://app:se@sa#me@db/shop", "postgresql://app:se%40sa%23me@db/shop"),
        ("postgresql+psycopg://app@a:1,b:2/shop?sslmode=require", "postgresql://app@a:1,b:2/shop?sslmode=require"),
        ("postgresql:///shop?host=/run/postgresql&user=a@b", "postgresql:///shop?host=/run/postgresql&user=a@b"),
        ("postgresql://%2Frun%2Fpostgresql/shop", "postgresql://%2Frun%2Fpostgresql/shop"),
        ("postgresql://db?options=-c%20x%3Dy&dbname=shop", "postgresql://db?options=-c%20x%3Dy&dbname=shop"),
        ("postgresql://", "postgresql://"),
    ],
)
def test_postgresql_url_is_normalized_for_libpq(typed, for_libpq):
    assert location_of(typed) == PostgresqlUrl(for_libpq)


def test_tenure_parameters_are_stripped_from_a_postgresql_url():
    Path("password").write_text("se/same\n")
    query = "name=b&read_mostly=flags/,a%2Cb&sslmode=require&read_mostly=c&failover_pause_s=2.5&shared=1"
    found = location_of(f"postgresql://app@db/shop?{query}&password_file=password")
    url = "postgresql://app@db/shop?sslmode=require&password=se%2Fsame"
    assert found == PostgresqlUrl(url, "b", ("flags/", "a,b", "c"), 2.5, True, str(Path("password").absolute()))
    assert "same" not in repr(found)
    assert location_of(print) == PostgresqlUrl(print)


@pytest.mark.parametrize(
    ("typed", "cause"),
    [
        ("", "is empty"),
        ("mysql://app:sesame@db/shop", "unsupported scheme"),
        ("jdbc:postgresql://db/shop?password=sesame", "unsupported scheme"),
        ("postgresql://app:sesame/1@db/shop", "%2F"),
        ("postgresql://app:1?sesame=1@db/shop", "%3F"),
        ("postgresql://app:sesame%@db/shop", "%25"),
        ("postgresql://app:sesame/shop", "a password must be followed by @"),
        ("postgresql://db/shop?password=a&sesame", "%26"),
        ("postgresql://db/shop?readmostly=a", r"read_mostly\?"),
        ("postgresql://db/shop?read_mostly=a,", "empty value"),
        ("postgresql://db/shop?failover_pause_s=soon", "must be a non-negative number"),
        ("postgresql://db/shop?shared=maybe", "must be true or false"),
        ("postgresql:/app:sesame@db/shop", "one slash"),
        ("postgresql//app:sesame@db/shop", "mistyped scheme"),
        ("host=db dbname=shop password=sesame", "connection string"),
        ("tenure://", "a host is missing"),
        ("tenure://:sesame@a:99999", "not host:port"),
        ("tenure://::1:7121", "brackets"),
        ("tenure://app:sesame@a:1", "user names are not supported"),
        ("redis://:sesame@a:1/3", "database 0"),
        ("tenure://:sesame@a:1?password_file=b", "remove one"),
        ("tenure://:sesame@a:1?ca_file=b", "tenures://"),
        ("tenure://a:1?pasword=sesame", r"password\?"),
        ("tenure://:sesame@a:1 # production", "comment"),
        ("data # production", "comment"),
        ('"tenure://:sesame@a:1', "quote"),
        ('"data', "quote"),
        ("TENURE_URL=tenure://:sesame@a:1", "the value after the ="),
        ("TENURE_URL=data", "the value after the ="),
        ("${DATABASE_URL}", "contains an unexpanded"),
        ("10.0.0.1:7121,10.0.0.2:7121", "without a scheme"),
        ("app:sesame@db/shop", "without a scheme"),
        ("data?member_id=2", "TENURE_MEMBER_ID"),
        ("missing.toml", "cannot read"),
    ],
)
def test_malformed_url_error_gives_the_cause_and_creates_no_files(typed, cause, variables):
    variables(url=typed)
    with pytest.raises(InvalidArgument, match=cause) as caught:
        tenure.open()
    assert "sesame" not in "".join(traceback.format_exception(caught.value))
    assert list(Path().iterdir()) == []


def test_missing_tenure_url_or_password_file_is_named_in_the_error():
    with pytest.raises(InvalidArgument, match="TENURE_URL: is not set"):
        tenure.open()
    with pytest.raises(CredentialsError, match="password_file: cannot read nowhere"):
        tenure.open("tenure://a:1?password_file=nowhere")


@pytest.mark.parametrize("name", ["./127.0.0.1:7101", "shop@2", " data", "$data", "host=a"])
def test_explicit_directory_argument_is_taken_literally(name, variables):
    variables(url="other")
    assert location_of(name) == Directory(name, takes_variables=False)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("postgresql://app:se@same@db:5432/shop?sslmode=require", "postgresql://app:***@db:5432/shop?sslmode=require"),
        ("postgresql://app@db/shop?sslpassword=se&same", "postgresql://app@db/shop?sslpassword=***"),
        ("postgresql://app:sesame/shop", "postgresql://***"),
        ("redis://sesame@a:1", "redis://***@a:1"),
        ("host=db password=sesame", "host=db password=***"),
        ("app:sesame@db/shop", "app:***@db/shop"),
        ("/var/lib/shop", "/var/lib/shop"),
    ],
)
def test_url_password_is_masked(url, shown):
    assert without_password(url) == shown


@given(st.lists(st.sampled_from([*"@:/?#%&=, [1", "sesame", "%41"]), min_size=1, max_size=8).map("".join))
def test_any_password_is_parsed_or_rejected_but_never_shown(password):
    assert parse_url(f"tenure://:{quote(password, safe='')}@a:1") == MembersUrl(("a:1",), password)
    for url in (f"tenure://:{password}@a:1", f"postgresql://app:{password}@a:1/shop"):
        assert "sesame" not in without_password(url)
        with contextlib.suppress(InvalidArgument):
            found = parse_url(url)
            assert found.addresses == ("a:1",) if url.startswith("tenure") else found.database.count("@") == 1
