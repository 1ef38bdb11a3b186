"""Commands on a cluster from `tenure init`: which addresses get the settings file's credentials."""

import contextlib
import dataclasses
import gzip
import json
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner
from tests.harness.ports import consecutive_free_ports, free_port
from tests.harness.processes import TENURE
from tests.harness.redis_server import RedisServer
from tests.harness.served_cluster import toml
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.admin.client import exchange
from tenure.cli.app import app

from .processes import environment
from .processes import tenure as tenure_process

pytest.importorskip("cryptography")

OPTION = re.compile(r"--[a-z][a-z-]*")
PASSWORD = "p@ss/w:rd?#%41 &x=y"  # must survive being put into a URL
TIMEOUT = ("--timeout", HANG_S)


@dataclasses.dataclass
class Cluster:
    """The files that `tenure init` has written."""

    file: Path
    first_port: int

    @classmethod
    def create(cls, folder, size):
        first = consecutive_free_ports(20 + size)[0]
        hosts = [f"127.0.0.1:{first + number}" for number in range(size)]
        run("init", "shop", *hosts, "--redis", "--output", folder / "cluster")
        cluster = cls(folder / "cluster/members/cluster.toml", first)
        cluster.path("redis.password").write_text(PASSWORD)
        with cluster.file.open("a") as settings:  # the last table is [config]
            settings.write("\n".join(toml(settings_of(STABLE))) + "\n")
        return cluster

    def path(self, name):
        return self.file.with_name(name)

    def admin(self, id=1):
        return f"127.0.0.1:{self.first_port + 19 + id}"

    def redis(self, id=1):
        return f"127.0.0.1:{self.first_port + 9 + id}"

    def variant(self, old, new):
        """Return a copy of the settings file in which the pattern `old` is replaced."""
        text, count = re.subn(old, new, self.file.read_text())
        assert count
        self.path("variant.toml").write_text(text)
        return self.path("variant.toml")

    def without_credentials(self):
        return self.variant(r"(?m)^\w+_file = .*", "")

    def run(self, *arguments, **options):
        return run(*arguments, TENURE_URL=self.file, **options)


def run(*arguments, code=0, **variables):
    texts = {name: str(value) for name, value in variables.items()}
    done = CliRunner().invoke(app, list(map(str, arguments)), env=texts, catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done.output


def copy(*arguments, code=0):
    """Run `import` or `export`, and check that the output does not show the password."""
    handler = signal.getsignal(signal.SIGTERM)
    try:
        output = run(*arguments, code=code)
    finally:
        signal.signal(signal.SIGTERM, handler)  # the commands install their own
    assert not re.search("p@ss|p%40ss", output)
    return output


@contextlib.contextmanager
def running(cluster, size):
    """Run the members in this process, and yield their stores."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(size) as pool:
        opening = [pool.submit(tenure.open, cluster.file, member_id=id) for id in range(1, size + 1)]
        stores = [stack.enter_context(store.result()) for store in opening]
        stores[0]["colour"] = b"green"
        yield stores


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three running members."""
    cluster = Cluster.create(tmp_path_factory.mktemp("secured"), 3)
    with running(cluster, 3):
        cluster.run("status", "--wait", HANG_S)
        yield cluster


@pytest.fixture
def stopped(tmp_path):
    """The files of a cluster with one member, which is not running."""
    return Cluster.create(tmp_path, 1)


@contextlib.contextmanager
def recording_endpoint(port, answer, tls=None):
    """Answer every request with `answer`. Yields the requests' Authorization headers."""
    headers = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            headers.append(self.headers["Authorization"])
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        def do_POST(self):
            self.do_GET()

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", port), Handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield headers
        finally:
            server.shutdown()


def leader_of(cluster):
    return json.loads(cluster.run("members", "list", "--json", *TIMEOUT))["leader"]


# ------------------------------------------------------------------------------------------------------ admin addresses


def test_named_member_gets_the_credentials_of_the_settings_file(cluster, tmp_path):
    assert cluster.run("status", "--json", cluster.admin(2), *TIMEOUT).count('"applied_index"') == 3
    assert "voter" in cluster.run("members", "list", *TIMEOUT, TENURE_ADMIN=cluster.admin(2))
    assert re.fullmatch("member 2 has a snapshot .*\n", cluster.run("snapshot", "--admin", cluster.admin(2), *TIMEOUT))
    assert "saved cluster shop" in cluster.run("backup", tmp_path / "backup", "--admin", cluster.admin(3), *TIMEOUT)


def test_credentials_follow_to_members_that_a_listed_member_refers_to(cluster):
    follower = leader_of(cluster) % 3 + 1
    only_follower = cluster.variant(rf'admin = "(?!{cluster.admin(follower)}).*', "")
    named = ("--admin", cluster.admin(follower), *TIMEOUT)
    assert run("status", "--json", *named, TENURE_URL=only_follower).count('"applied_index"') == 3
    assert run("transfer-leader", follower, *named, TENURE_URL=only_follower) == f"member {follower} leads\n"


@pytest.mark.parametrize("uses_tls", [False, True])
def test_unlisted_address_gets_no_token_even_next_to_a_listed_one(cluster, uses_tls):
    port, other = free_port(), free_port()
    tls, options = None, TIMEOUT
    if uses_tls:
        tls, options = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), (*TIMEOUT, "--ca", cluster.path("authority.crt"))
        tls.load_cert_chain(cluster.path("member.crt"), cluster.path("member.key"))
    report = {"member_id": 8, "member": 8, "index": 1, "state": "follower"}
    referring = report | {"members": {"9": {"admin": f"127.0.0.1:{other}"}}}
    with (
        recording_endpoint(port, referring, tls) as typed,
        recording_endpoint(other, report | {"member_id": 9}, tls) as referred_to,
    ):
        output = cluster.run("status", "--json", cluster.admin(), f"127.0.0.1:{port}", *options)
        assert output.count('"applied_index"') == 3
        cluster.run("snapshot", "--admin", f"127.0.0.1:{port}", "--admin", cluster.admin(), *options)
    assert (typed, referred_to) == ([None, None], [None])


def test_listed_member_is_used_after_an_unlisted_address_that_is_down(cluster, tmp_path):
    named = ("--admin", f"127.0.0.1:{free_port()}", "--admin", cluster.admin(), *TIMEOUT)
    assert "voter" in cluster.run("members", "list", *named)
    assert "saved cluster shop" in cluster.run("backup", tmp_path / "backup", *named)


def test_token_is_not_sent_unencrypted_if_the_file_names_a_certificate(stopped):
    with recording_endpoint(stopped.first_port + 20, {"member": 1, "index": 1}) as headers:
        stopped.run("snapshot", "--admin", stopped.admin(), *TIMEOUT)
    assert set(headers) == {None}


@pytest.mark.parametrize("uses_tls", [False, True])
def test_commands_wait_for_a_listed_member_whether_or_not_it_has_the_certificate_yet(stopped, monkeypatch, uses_tls):
    file = stopped.file if uses_tls else stopped.without_credentials()
    was_refused, connect = threading.Event(), socket.create_connection

    def recording_connect(*arguments):
        try:
            return connect(*arguments)
        except ConnectionRefusedError:
            was_refused.set()
            raise

    monkeypatch.setattr(socket, "create_connection", recording_connect)
    for command in (
        ("status", "--wait", HANG_S, stopped.admin()),
        ("set", "size", "small", "--redis", stopped.redis(), *TIMEOUT),
    ):
        was_refused.clear()
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(stopped.run, *command)
            assert was_refused.wait(HANG_S)
            with tenure.open(file, member_id=1):
                waiting.result()


@pytest.mark.parametrize("content", [None, "not toml", "members = 3", "[members.1]\nadmin = 5"])
def test_unusable_file_in_the_variable_does_not_affect_named_members(cluster, tmp_path, content):
    if content is not None:
        (tmp_path / "broken.toml").write_text(content)
    variables = {"TENURE_URL": tmp_path / "broken.toml", "TENURE_CA": cluster.path("authority.crt")}
    assert "warning" not in run("status", cluster.admin(), *TIMEOUT, **variables)
    named = ("--redis", cluster.redis(), *TIMEOUT)
    assert run("get", "colour", *named, TENURE_REDIS_PASSWORD=PASSWORD, **variables) == "green\n"


# ------------------------------------------------------------------------------------------------------------- refusals


@pytest.mark.parametrize("command", [("members", "list"), ("snapshot",), ("transfer-leader", 1), ("backup", "file")])
def test_refusal_recommends_the_option_that_is_missing(cluster, tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)
    Path("wrong").write_text("not-the-token-of-this-cluster")
    named, ca = (*command, "--admin", cluster.admin(), *TIMEOUT), ("--ca", cluster.path("authority.crt"))
    assert OPTION.findall(run(*named, *ca, code=1)) == ["--token-file"]
    overridden = cluster.run(*named, "--token-file", "wrong", code=1)
    assert "the admin token in wrong is incorrect" in overridden
    assert not OPTION.search(overridden)
    assert "incorrect: pass the member's token with --token-file" in cluster.run(
        *named, code=1, TENURE_ADMIN_TOKEN="not-the-token-of-this-cluster"
    )


def test_refusal_of_an_unlisted_address_says_why_the_file_was_not_used(cluster):
    alias = cluster.admin().replace("127.0.0.1", "localhost")
    for command in (("status",), ("members", "list")):
        output = cluster.run(*command, "--admin", alias, *TIMEOUT, code=1)
        assert "pass --ca AUTHORITY, or set TENURE_URL to a settings file that lists this address" in output


def test_refusal_of_an_unlisted_redis_address_recommends_no_other_programs_options(cluster):
    named = ("get", "colour", "--redis", cluster.redis().replace("127.0.0.1", "localhost"), "--timeout", 1)
    output = wait_until(lambda: "requires TLS" in (output := cluster.run(*named, code=1)) and output)
    assert OPTION.findall(output) == ["--ca"]


@pytest.mark.parametrize(
    ("old", "new", "cause"), [(r"\[config\]", "[config", "variant.toml"), (r"peer =", "pier =", "pier")]
)
def test_refusal_names_the_mistake_in_the_file_that_has_the_credentials(cluster, old, new, cause):
    file, typed = cluster.variant(old, new), ("get", "colour", "--redis", cluster.redis())

    def refusal(*arguments):
        return run(*arguments, code=1, TENURE_URL=file)

    for output in (
        wait_until(lambda: "requires TLS" in (text := refusal(*typed, "--timeout", 1)) and text),
        refusal(*typed, "--ca", cluster.path("authority.crt"), *TIMEOUT),
        refusal("members", "list", "--admin", cluster.admin(), *TIMEOUT),
    ):
        assert cause in output.partition("fix the settings file in TENURE_URL")[2]
        assert "set TENURE_URL" not in output


def test_other_refusals_name_only_options_that_can_help(cluster, tmp_path):
    (tmp_path / "wrong").write_text("wrong")
    assert not OPTION.search(cluster.run("get", "colour", "--password-file", tmp_path / "wrong", *TIMEOUT, code=1))
    assert "not both" in run("transfer-leader", "--admin", cluster.admin(), "--url", cluster.file, code=2)
    with tenure.open(tmp_path / "data"):
        assert OPTION.findall(run("backup", tmp_path / "backup", "--url", tmp_path / "data", code=1)) == ["--admin"]


def test_refused_join_names_a_remedy_of_tenure_serve(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("TENURE_URL", str(cluster.file))  # which a join does not read
    (tmp_path / "wrong").write_text("not-the-token-of-this-cluster")
    (tmp_path / "wrong").chmod(0o600)
    join = ("serve", "--join", cluster.admin(), "--id", "4", "--peer", f"127.0.0.1:{free_port()}")
    files = {"authority": "authority.crt", "certificate": "member.crt", "key": "member.key"}
    tls = [f"--{name}-file={cluster.path(file)}" for name, file in files.items()]
    for options, remedy, recommended in (
        ([], "`tenure serve FILE`", []),
        (tls, "`admin_token_file`", ["--admin-token-file"]),
        ([*tls, f"--admin-token-file={tmp_path / 'wrong'}"], "the same token", []),
    ):
        refused = tenure_process(*join, "--directory", str(tmp_path / "new"), *options)
        message = refused.stderr.splitlines()[-1]
        assert (refused.returncode, remedy in message, OPTION.findall(message)) == (2, True, recommended), message


# ------------------------------------------------------------------------------------------------------ Redis addresses


def test_listed_redis_address_gets_the_credentials_of_the_settings_file(cluster):
    assert cluster.run("get", "colour", "--redis", cluster.redis(2), *TIMEOUT) == "green\n"
    assert cluster.run("get", "colour", *TIMEOUT, TENURE_REDIS=f"{cluster.redis(1)},{cluster.redis(3)}") == "green\n"
    assert "WRONGPASS" in cluster.run(
        "get", "colour", "--redis", cluster.redis(), *TIMEOUT, code=1, TENURE_REDIS_PASSWORD="overrides the file"
    )


@pytest.mark.parametrize("timeout", ["inf", "1e10"])
def test_silent_listed_member_does_not_hold_up_a_command_with_an_endless_timeout(cluster, timeout):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"127.0.0.1:{listener.getsockname()[1]}"
        named = ("--redis", f"{silent},{cluster.redis(2)}", "--timeout", timeout)
        assert run("get", "colour", *named, TENURE_URL=cluster.variant(cluster.redis(1), silent)) == "green\n"


def test_command_says_why_no_listed_member_answered(stopped):
    assert "Connection refused" in stopped.run("get", "colour", "--redis", stopped.redis(), "--timeout", 0.5, code=1)


@pytest.mark.parametrize("uses_tls", [False, True])
def test_page_starts_before_its_listed_member(stopped, uses_tls):
    port, ca = free_port(), ("--ca", stopped.path("authority.crt")) if uses_tls else ()
    command = [*TENURE, "page", "--port", str(port), "--redis", stopped.redis(), *ca]
    variables = environment() | {"TENURE_URL": str(stopped.file)}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as page:
        try:
            if not uses_tls:
                assert "To use TLS, pass --ca" in page.stdout.readline()
            assert page.stdout.readline() == f"http://127.0.0.1:{port}/\n"
            with tenure.open(stopped.file if uses_tls else stopped.without_credentials(), member_id=1):
                wait_until(lambda: exchange(f"127.0.0.1:{port}", "GET", "/health", timeout=HANG_S)[0] == 200)
        finally:
            page.kill()


def test_unlisted_redis_address_gets_no_password(cluster):
    alias, ca = cluster.redis().replace("127.0.0.1", "localhost"), cluster.path("authority.crt")
    for addresses in (alias, f"{alias},{cluster.redis(2)}"):
        assert "NOAUTH" in cluster.run("get", "colour", "--redis", addresses, "--ca", ca, *TIMEOUT, code=1)


def test_import_and_export_use_any_member_and_give_the_other_server_no_password(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("TENURE_URL", str(cluster.file))
    monkeypatch.setenv("TENURE_REDIS_PASSWORD_FILE", str(cluster.path("redis.password")))
    down, authority = f"127.0.0.1:{free_port()}", cluster.path("authority.crt")
    with RedisServer(tmp_path) as server, redis.Redis("127.0.0.1", server.port, protocol=2) as other:
        other.set("imported", "yes")
        copy("import", f"redis://127.0.0.1:{server.port}", cluster.variant(cluster.redis(1), down))
        assert cluster.run("get", "imported", *TIMEOUT) == "yes\n"
        copy("export", f"tenures://{down},{cluster.redis(2)}?ca_file={authority}", f"redis://127.0.0.1:{server.port}")
        assert other.get("colour") == b"green"
        assert "cmdstat_auth" not in other.info("commandstats")
    assert "Authentication required" in copy(
        "export", f"rediss://{cluster.redis()}?ssl_ca_certs={authority}", tmp_path / "dump.rdb", code=2
    )


def test_export_skips_a_member_that_accepts_connections_but_has_no_majority(cluster, stopped, tmp_path):
    for name in ("authority.crt", "member.crt", "member.key"):
        shutil.copy(cluster.path(name), stopped.path(name))
    absent = f'[members.2]\npeer = "127.0.0.1:{free_port()}"\n[config]'
    with tenure.open(stopped.variant(r"\[config\]", absent), member_id=1):
        assert " 0 not copied" in copy("export", cluster.variant(cluster.redis(1), stopped.redis()), tmp_path / "a.rdb")


def test_dump_whose_name_ends_in_toml_is_still_imported(cluster, tmp_path):
    copy("export", cluster.file, tmp_path / "dump.rdb")
    dump = (tmp_path / "dump.rdb").read_bytes()
    for content in (dump, gzip.compress(dump)):
        (tmp_path / "dump.toml").write_bytes(content)
        assert " 0 not copied, 0 different" in copy("import", tmp_path / "dump.toml", cluster.file)


def test_failed_export_names_the_cause_and_never_the_password(cluster, stopped, tmp_path):
    dump = tmp_path / "dump.rdb"
    assert "no member can be reached" in copy("export", stopped.file, dump, code=2)
    assert "Without a Redis address" in copy("export", stopped.variant(r"(?m)^redis = .*", ""), dump, code=2)
    assert "certificate verify failed" in copy(
        "export", stopped.variant(stopped.redis(), cluster.redis()), dump, code=2
    )
    assert "or a settings file" in copy("export", f"redis://{cluster.redis()}", dump, code=2)
    wrong = f"tenures://:p%40ss@{cluster.redis()}?ca_file={cluster.path('authority.crt')}"
    assert "invalid username-password pair" in copy("export", wrong, dump, code=2)


def test_lost_keys_are_imported_through_a_temporary_address_without_a_password(cluster, stopped, tmp_path):
    """See "Without a Redis address" in docs/backup.md."""
    file = stopped.variant(r"(?m)^redis_password_file.*", "")
    with tenure.open(file, member_id=1) as store:
        copy("import", cluster.file, file)
        assert store["colour"] == b"green"


def test_store_with_several_groups_is_named_by_its_settings_file(cluster, tmp_path):
    files = {"certificate_file": "member.crt", "key_file": "member.key", "authority_file": "authority.crt"}
    files |= {"redis_password_file": "redis.password", "admin_token_file": "admin.token"}
    settings = {name: str(cluster.path(file)) for name, file in files.items()}
    with ServedGroups(tmp_path, (1, 1), settings=settings) as store:
        run("status", "--wait", HANG_S, store.address(1, "admin"), TENURE_URL=store.file)
        run("members", "list", "--admin", store.address(2, "admin"), *TIMEOUT, TENURE_URL=store.file)
        for group in (0, 1):
            run("set", store.name_in(group), "value", *TIMEOUT, TENURE_URL=store.file)
        assert "2 keys copied" in copy("export", store.file, tmp_path / "dump.rdb")
        run("delete", store.name_in(1), "--redis", store.addresses(), *TIMEOUT, TENURE_URL=store.file)
        copy("import", tmp_path / "dump.rdb", store.file)
        assert run("get", store.name_in(1), *TIMEOUT, TENURE_URL=store.file) == "value\n"


# ------------------------------------------------------------------------------------------------ replacing credentials


def test_authority_is_replaced_on_a_running_cluster(stopped, tmp_path):
    """See "Replacing credentials" in docs/security.md."""
    (tmp_path / "new").mkdir()
    new, both = Cluster.create(tmp_path / "new", 1), tmp_path / "both.crt"
    both.write_text(stopped.path("authority.crt").read_text() + new.path("authority.crt").read_text())
    with running(stopped, 1):
        client = ("get", "colour", "--redis", stopped.redis(), "--ca", both, *TIMEOUT)
        assert run(*client, TENURE_REDIS_PASSWORD=PASSWORD) == "green\n"
        for name in ("../authority.key", "authority.crt", "member.crt", "member.key"):
            shutil.copy(new.file.parent / name, stopped.file.parent / name)
        wait_until(lambda: stopped.run("get", "colour", *TIMEOUT), ignoring=(AssertionError,))
        assert run(*client, TENURE_REDIS_PASSWORD=PASSWORD) == "green\n"
        stopped.run("snapshot", *TIMEOUT)
        run("certificate", stopped.file)


def test_both_passwords_work_while_the_password_is_replaced(stopped):
    """See "Replacing credentials" in docs/security.md."""

    def client(password):
        tls = {"ssl": True, "ssl_ca_certs": str(stopped.path("authority.crt"))}
        return redis.Redis("127.0.0.1", stopped.first_port + 10, password=password, retry=None, **tls)

    def accepts(password):
        with contextlib.suppress(redis.AuthenticationError), client(password) as connection:
            return connection.get("colour") == b"green"
        return False

    file = stopped.path("redis.password")
    with running(stopped, 1), client(PASSWORD) as operator:
        assert "move it aside" in run("secret", file, code=1)
        file.unlink()
        run("secret", file)
        new = file.read_text().strip()
        operator.execute_command("ACL", "SETUSER", "default", f">{PASSWORD}", f">{new}")
        assert (accepts(PASSWORD), accepts(new)) == (True, True)
    with running(stopped, 1), client(new) as operator:
        assert (accepts(PASSWORD), accepts(new)) == (True, True)
        operator.execute_command("ACL", "SETUSER", "default", "setting")
        assert (accepts(PASSWORD), accepts(new)) == (False, True)
