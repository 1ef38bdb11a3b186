"""`tenure init` and `tenure certificate`: the files that they write, and the input that they refuse."""

import errno
import os
import shlex
import ssl
import stat
import sys
import time
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.harness.certificates import Authority, openssl
from tests.integration.docs.documents import commands, parsed

from tenure.cli.app import app
from tenure.engine._network.certificates import DAY_S, expiry_of

from .processes import tenure as tenure_process

pytest.importorskip("cryptography")

FOLDER = Path("tenure-cluster")
MEMBERS = FOLDER / "members"
SETTINGS, CERTIFICATE = MEMBERS / "cluster.toml", MEMBERS / "member.crt"
LOOPBACK = ["localhost", "127.0.0.1", "::1"]


@pytest.fixture(autouse=True)
def empty_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def tenure(*arguments, code=0):
    done = CliRunner().invoke(app, list(map(str, arguments)), catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done.output


def settings(file=SETTINGS):
    return tomllib.loads(file.read_text(encoding="utf-8"))


def contents():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def edit(old, new):
    assert old in SETTINGS.read_text()
    SETTINGS.write_text(SETTINGS.read_text().replace(old, new))


def is_trusted(host):
    """Whether a client accepts the certificate for `host`, with Python's strict checks."""
    client = ssl.create_default_context(cafile=MEMBERS / "authority.crt")
    client.verify_flags |= ssl.VERIFY_X509_STRICT
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(CERTIFICATE, MEMBERS / "member.key")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [client.wrap_bio(down, up, server_hostname=host), server.wrap_bio(up, down, server_side=True)]
    for end in ends:
        with pytest.raises(ssl.SSLWantReadError):
            end.do_handshake()
    try:
        ends[0].do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return True


def days_left(file=CERTIFICATE):
    return round((expiry_of(file.read_text()) - time.time()) / DAY_S)


def test_init_writes_settings_that_pass_the_check():
    output = tenure("init", "shop", "10.0.0.1", "Beta.example", "[fd00::3]:8000", "--redis", "--name", "*.shop.example")
    assert output.startswith('Created the cluster "shop" with 3 members: 10.0.0.1, beta.example, fd00::3.\n')
    assert "7111, 8000 for the other members; 7121, 8010 for Redis clients; 7131, 8020 for operators" in output
    assert "warning" not in output
    first, second, third = settings()["members"].values()
    addresses = {"peer": "10.0.0.1:7111", "redis": "10.0.0.1:7121", "admin": "10.0.0.1:7131"}
    assert first == addresses | {"directory": "/var/lib/tenure/1"}
    assert (second["peer"], second["listen"]) == ("beta.example:7111", "0.0.0.0:7111")
    assert (second["redis_listen"], second["admin_listen"]) == ("0.0.0.0:7121", "0.0.0.0:7131")
    assert (third["peer"], third["admin"]) == ("[fd00::3]:8000", "[fd00::3]:8020")
    checked = tenure_process("serve", "--check", str(SETTINGS))
    assert (checked.returncode, checked.stdout.count("the settings are valid"), checked.stderr) == (0, 3, "")
    assert all(map(is_trusted, ["10.0.0.1", "beta.example", "fd00::3", "www.shop.example", *LOOPBACK]))
    assert not is_trusted("10.0.0.4")
    assert (days_left(), days_left(MEMBERS / "authority.crt")) == (730, 3650)


def test_secrets_are_private_and_distinct_and_the_authority_key_is_not_for_the_machines():
    before = os.umask(0)
    try:
        tenure("init", "shop", "a", "b", "c", "--redis")
    finally:
        os.umask(before)
    shared = {path.name for path in (FOLDER, *FOLDER.rglob("*")) if stat.S_IMODE(path.stat().st_mode) & 0o077}
    assert shared == {"cluster.toml", "authority.crt", "member.crt"}
    assert {path.name for path in FOLDER.iterdir()} == {".gitignore", "authority.key", "members"}
    assert len(set(contents().values())) == len(contents()) == 9


def test_url_for_clients_is_printed_for_one_group_too():
    assert "TENURE_URL=tenures://a:7121,b:7121,c:7121\n" in tenure("init", "shop", "a", "b", "c", "--redis")


def test_each_machine_gets_a_member_of_every_group_and_leads_its_share():
    output = tenure("init", "shop", "a", "b", "c:8000", "--groups", 12)
    assert output.startswith('Created the cluster "shop" with 12 groups of 3 members: a, b, c.\n')
    assert "TENURE_URL=tenures://a:7121,b:7121,c:8010+a:7122,b:7122,c:8011+" in output
    assert "warning" not in output
    members = settings()["members"].values()
    placed = [(member["group"], member["peer"][0]) for member in members]
    assert placed == [(group, host) for group in range(12) for host in "abc"]
    assert "".join(member["peer"][0] for member in members if member.get("preferred_leader")) == "abc" * 4
    assert len({member[name] for member in members for name in ("peer", "redis", "admin")}) == 3 * 36
    checked = tenure_process("serve", "--check", str(SETTINGS))
    assert (checked.returncode, checked.stdout.count("the settings are valid"), checked.stderr) == (0, 36, "")


def test_groups_on_one_machine_get_distinct_ports_and_a_warning():
    tenure("init", "shop", "127.0.0.1", "localhost", "--groups", 2)
    assert [member["peer"][-4:] for member in settings()["members"].values()] == ["7111", "7112", "7113", "7114"]
    assert "stops if a fails" in tenure("init", "shop", "a", "--groups", 3, "--output", "other")
    assert "expected a lower port" in tenure("init", "shop", "a:65515", "--groups", 2, "--output", "high", code=2)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("preferred_leader = true", 'preferred_leader = "no"', "expected true or false"),
        ("preferred_leader = true", "preferred_leader = true\nlearner = true", "only to a voter with a `group`"),
        ("\ngroup =", "\n# group =", "only to a voter with a `group`"),
        ("[members.2]", "[members.2]\npreferred_leader = true", "member 1 of the same group has it too"),
    ],
)
def test_preferred_leader_that_cannot_apply_is_refused(old, new, message):
    tenure("init", "shop", "a", "b", "c", "--groups", 2)
    edit(old, new)
    checked = tenure_process("serve", "--check", str(SETTINGS))
    assert checked.returncode == 2
    assert message in checked.stderr


def test_commented_settings_are_valid_when_enabled():
    tenure("init", "shop", "a", "b", "c")
    for setting in ("election_timeout_s", "promise_s", "call_timeout_s", 'reads = "everywhere"', "redis_password_file"):
        edit(f"# {setting}", setting)
    tenure("secret", MEMBERS / "redis.password")
    checked = tenure_process("serve", "--check", str(SETTINGS))
    assert (checked.returncode, checked.stderr) == (0, "")


@pytest.mark.parametrize("mode", [None, "lease", "everywhere", "read_index"])
def test_init_writes_the_read_mode_and_says_which(mode):
    output = tenure("init", "shop", "a", "b", "c", *(["--reads", mode] if mode else []))
    assert settings()["config"].get("reads") == mode
    assert (f'Reads use the mode "{mode}"' if mode else "the other members ask it for every read") in output
    checked = tenure_process("serve", "--check", str(SETTINGS))
    assert (checked.returncode, checked.stderr) == (0, "")


def test_members_on_loopback_get_consecutive_ports_and_local_directories():
    tenure("init", "shop", "127.0.0.1", "localhost", "127.0.0.1")
    members = settings()["members"].values()
    assert [member["admin"] for member in members] == ["127.0.0.1:7131", "localhost:7132", "127.0.0.1:7133"]
    assert [member["directory"] for member in members] == ["../data/1", "../data/2", "../data/3"]
    tenure("init", "shop", "localhost", "--output", "other", "--directory", "here")
    assert settings(Path("other/members/cluster.toml"))["members"]["1"]["directory"] == str(Path.cwd() / "here/1")


@pytest.mark.parametrize("text", ['a"\\b', "$(touch x); 'a' `b`", "{cluster} {0} %s", "größe 🛒", "x = 1 [config]"])
def test_user_text_stays_text_in_the_file_and_the_printed_commands(text):
    output = tenure("init", text, "a", "b", "c", "--output", text, "--directory", f"/srv/{text}")
    file = Path(text, "members/cluster.toml").absolute()
    assert (settings(file)["cluster"], settings(file)["members"]["2"]["directory"]) == (text, f"/srv/{text}/2")
    printed = [shlex.split(line) for line in output.splitlines() if line.startswith(("  install -d", "  tenure "))]
    assert [command[-1] for command in printed] == [f"/srv/{text}/ID", str(file), str(file)]


def test_printed_install_commands_are_those_of_the_manual():
    printed = [line.strip() for line in tenure("init", "shop", "a", "b", "c").splitlines() if "  install -" in line]
    manual = commands(parsed("docs/production.md", "3. Copy the files"))
    assert [line.replace("USER", "app") for line in printed] == [line for line in manual if line.startswith("install")]


def test_folder_name_need_not_be_utf8():
    folder = os.fsdecode(b"caf\xe9")
    tenure("init", "shop", "a", "b", "c", "--output", folder)
    assert "is valid until" in tenure("certificate", f"{folder}/members/cluster.toml")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["10.0.0.1", "10.0.0.2"], "the cluster's name before its hosts"),
        (["10.0.0.1:7111", "10.0.0.2:7111"], "the cluster's name before its hosts"),
        (["two\nlines", "a"], "the cluster's name"),
        (["shop", "a,b,c"], "expected a host name"),
        (["shop", 'a"'], "expected a host name"),
        (["shop", "10.0.0.256"], "expected a host name"),
        (["shop", "redis://:hunter2@a:1"], "expected a host name"),
        (["shop", "0.0.0.0"], "cannot connect"),
        (["shop", "a:0"], "a port from 1 to 65515"),
        (["shop", "a:65516"], "a port from 1 to 65515"),
        (["shop", "a:7000", "a:7020"], "uses port 7020"),
        (["shop", "a", "localhost"], "cannot reach a loopback address"),
        (["shop", *(f"a{n}" for n in range(33))], "at most 32"),
        (["shop", "a", "--directory", "data"], "an absolute path"),
        (["shop", "a", "--directory", "/a\nb"], "expected a path"),
        (["shop", "a", "--name", "a b"], "expected a host name"),
    ],
)
def test_invalid_arguments_are_refused_before_anything_is_written(arguments, message):
    output = tenure("init", *arguments, code=2)
    assert message in output
    assert "hunter2" not in output
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize(
    ("hosts", "warning"),
    [("a b", "stops if a fails"), ("a b b", "stops if b fails"), ("a b c d", "no more failures than 3")],
)
def test_init_warns_about_poor_fault_tolerance(hosts, warning):
    assert warning in tenure("init", "shop", *hosts.split())


def test_init_never_overwrites():
    tenure("init", "shop", "a", "b", "c")
    before = contents()
    Path("link").symlink_to("missing")
    for folder in (FOLDER, SETTINGS, "link", "."):
        assert "exists" in tenure("init", "shop", "a", "b", "c", "--output", folder, code=1)
    assert contents() == before


def fail_fsync(monkeypatch, *, after):
    calls = iter(range(after))

    def fsync(descriptor):
        if next(calls, None) is None:
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fsync)


@pytest.mark.parametrize("written", [0, 4, 7])
def test_failed_init_leaves_nothing_behind(monkeypatch, written):
    fail_fsync(monkeypatch, after=written)
    assert "No space left" in tenure("init", "shop", "a", "b", "c", code=1)
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize("command", ["init shop a", "certificate cluster.toml"])
def test_missing_or_old_cryptography_prints_install_hint(monkeypatch, command):
    monkeypatch.setattr("cryptography.__version__", "38.0.4")
    assert "the extra `certificates`" in tenure(*command.split(), code=69)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    assert "the extra `certificates`" in tenure(*command.split(), code=69)
    assert list(Path().iterdir()) == []


def test_renewal_changes_only_the_certificate_and_keeps_old_names_unless_pruned():
    tenure("init", "shop", "alpha", "beta", "gamma", "--name", "balancer", "--days", "1")
    before = contents()
    tenure("certificate", SETTINGS)
    assert {path for path, content in contents().items() if before.get(path) != content} == {CERTIFICATE}
    assert (days_left(), stat.S_IMODE(CERTIFICATE.stat().st_mode)) == (730, 0o644)
    edit("gamma:7111", "delta.example.:7111")
    edit("gamma:7131", "0.0.0.0:7131")
    assert "(see --prune): gamma, balancer." in tenure("certificate", SETTINGS)
    assert all(map(is_trusted, ["alpha", "gamma", "delta.example", "balancer"]))
    assert "Dropped: gamma." in tenure("certificate", SETTINGS, "--prune", "--name", "balancer")
    assert all(map(is_trusted, ["alpha", "delta.example", "balancer", *LOOPBACK]))
    assert not is_trusted("gamma")


def test_certificate_does_not_outlast_its_authority_which_may_be_the_users_own():
    tenure("init", "shop", "alpha")
    Authority(MEMBERS, days=2).issue(kind=("rsa", "rsa_keygen_bits:2048"))
    assert "when the authority expires" in tenure("certificate", SETTINGS)
    assert (days_left(), is_trusted("alpha")) == (2, True)


def test_renewal_with_a_new_key_says_to_copy_the_key_too():
    tenure("init", "shop", "alpha")
    openssl("genpkey", "-algorithm", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", f"{MEMBERS}/member.key")
    assert "and its new key" in tenure("certificate", SETTINGS)
    assert is_trusted("alpha")


def encrypt_authority_key():
    openssl("pkey", "-in", f"{FOLDER}/authority.key", "-aes256", "-passout", "pass:secret", "-out", "encrypted")
    Path("encrypted").replace(FOLDER / "authority.key")


def take_from_another_cluster(name):
    tenure("init", "shop", "alpha", "--output", "other")
    Path("other", name).replace(FOLDER / name)


RENEWAL_MISTAKES = {
    "there is no authority.key": (FOLDER / "authority.key").unlink,
    "without a password": encrypt_authority_key,
    "is not the key of": lambda: take_from_another_cluster("authority.key"),
    "was not issued by": lambda: take_from_another_cluster("members/member.crt"),
    "the authority's own certificate": lambda: edit('"member.crt"', '"authority.crt"'),
    "would be lost": lambda: CERTIFICATE.write_text(CERTIFICATE.read_text() + (MEMBERS / "member.key").read_text()),
    "does not contain a certificate": lambda: CERTIFICATE.write_bytes(b"\xff"),
    "does not set key_file": lambda: edit("key_file", "# key_file"),
    "members.1.peer: expected a host name": lambda: edit("alpha:7111", "al!pha:7111"),
    "members.1.admin: '7131' is not": lambda: edit('"alpha:7131"', "7131"),
    "is not a valid settings file": lambda: edit("[config]", "[config"),
}


@pytest.mark.parametrize("message", RENEWAL_MISTAKES)
def test_refused_renewal_names_the_cause_and_changes_nothing(message):
    tenure("init", "shop", "alpha")
    RENEWAL_MISTAKES[message]()
    before = contents()
    assert message in tenure("certificate", SETTINGS, code=1)
    assert contents() == before


def test_failed_renewal_keeps_the_old_certificate(monkeypatch):
    tenure("init", "shop", "alpha")
    (FOLDER / "authority.key").rename("elsewhere.key")
    before = contents()
    fail_fsync(monkeypatch, after=0)
    assert "No space left" in tenure("certificate", SETTINGS, "--authority-key", "elsewhere.key", code=1)
    assert contents() == before
