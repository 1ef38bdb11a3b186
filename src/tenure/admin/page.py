"""Serves the admin page's static files and API, and controls access to stored data.

Anyone can see the group's status, as with /status, but access to stored data requires the admin token. Without a token,
local clients can read the data unless it needs a password, and nobody can change it. Cross-site requests for data are
always rejected, even from a local browser. See docs/internals/design/0015-admin-page.md.
"""

import ipaddress
import re
from functools import partial
from importlib import resources
from urllib.parse import urlsplit
lazy from collections.abc import Callable, Mapping
lazy from email.message import Message

from tenure._observation.store_report import StoreReport
from tenure.admin import contents, edits, values
from tenure.admin.group_view import GroupView
from tenure.admin.setting_edits import SettingEditor, read_current_setting
from tenure.admin.store_summary import StoreSummaries
from tenure.admin.store_view import store_view
from tenure.admin.wire import HttpRefusal
lazy from tenure._api.groups import Groups
lazy from tenure.admin.control import MemberControl
lazy from tenure.admin.report import MemberReport

__all__: list[str] = []

MEDIA_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript"}
# With Trusted Types, the browser rejects plain strings assigned to `innerHTML` and similar properties.
SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src {connections}; img-src data:; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
POLICY_ADDRESS = re.compile(r"[A-Za-z0-9.-]+:[0-9]+")  # a policy cannot name other addresses, such as those of IPv6
NO_TOKEN_ERROR = (
    "This store's data needs a password, so keys and backups need an admin token, but this endpoint has none. Create "
    "one with `tenure secret FILE`, and configure it as admin_token_file, or pass it to `tenure page --token-file`."
)
PROXY_HEADERS = ("Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-IP", "Via")


class Page:
    """Serves the admin page for one endpoint. Thread-safe.

    Attributes:
        files: each file's media type and text, by path. Read once, so that upgrading the package does not affect a
            running member.
    """

    def __init__(
        self,
        report: MemberReport | StoreReport,
        control: MemberControl | None,
        *,
        host: str,
        has_token: bool,
        https: bool,
        name: str | None = None,
    ) -> None:
        self._report = report
        self._view: Callable[..., dict[str, object]] = (
            partial(store_view, report, StoreSummaries())
            if isinstance(report, StoreReport)
            else GroupView(report, control, https=https).current
        )
        self._control = control
        self._scheme = "https" if https else "http"
        self._on_loopback = is_loopback(host)
        self._name = name
        self._has_token = has_token
        editor = SettingEditor()
        self._listing_routes: dict[str, Callable[[Groups, Mapping[str, object]], dict[str, object]]] = {
            "/page/keys": contents.list_keys,
            "/page/value": values.read_value,
            "/page/current-setting": read_current_setting,
            "/page/service": partial(contents.list_service_state, can_restore=editor.can_restore),
        }
        self._edit_routes: dict[str, Callable[[Groups, Mapping[str, object], str], dict[str, object]]] = {
            "/page/flag": edits.toggle_flag,
            "/page/setting": editor.edit,
            "/page/setting-outcome": editor.find_outcome,
            "/page/restore": editor.restore,
            "/page/run": edits.request_extra_run,
            "/page/cancel-run": edits.cancel_extra_run,
            "/page/revoke": edits.revoke_lock,
        }
        self.files = {
            f"/page/{file.name}": (f"{media_type}; charset=utf-8", file.read_text("utf-8"))
            for file in (resources.files("tenure.admin") / "static").iterdir()
            if (media_type := MEDIA_TYPES.get(file.name.rpartition(".")[2]))
        }
        self.files["/"] = self.files.pop("/page/index.html")

    def group(self, *, shows_names: bool) -> dict[str, object]:
        """Return the group's state for the page."""
        return self._view(shows_names=shows_names) | {"needs_token": self._has_token}

    def security_headers(self) -> dict[str, str]:
        """Return the headers for the page's files. They let the page ask the members who leads, and nothing else."""
        connections = ["'self'", *(f"{origin}/page/leader" for origin in self._member_origins())]
        return {"Content-Security-Policy": SECURITY_POLICY.format(connections=" ".join(connections))}

    def leader(self, origin: str | None) -> tuple[dict[str, object], dict[str, str]]:
        """Return the response and headers that name the leader. Of other sites, only members' pages may read it."""
        if isinstance(self._report, StoreReport):
            return {"leader": None}, {}
        engine = self._report.coordinator.engine
        headers = {"Access-Control-Allow-Origin": origin} if origin and origin in self._member_origins() else {}
        return {"member_id": engine.member_id, "leader": engine.leader}, headers

    def _member_origins(self) -> list[str]:
        addresses = [] if self._control is None else list(self._control.admins.values())
        return [f"{self._scheme}://{address.lower()}" for address in addresses if POLICY_ADDRESS.fullmatch(address)]

    def check_source(self, headers: Message) -> None:
        """Reject data requests from other web sites and, if the endpoint has no token, from other machines.

        Checking the token is left to the server.
        """
        if headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
            raise HttpRefusal("Requests from other web sites are refused.", http_code="forbidden")
        self.check_is_local(headers, shows_data=True)

    def check_is_local(self, headers: Message, *, shows_data: bool) -> None:
        """Reject requests from other machines if the endpoint has no token.

        An `insecure` endpoint on a non-loopback address is the exception: it accepts admin operations from any client,
        but rejects every request that would reveal stored data (`shows_data`).
        """
        if self._has_token:
            return
        if shows_data and getattr(self._report, "_needs_password", bool)():
            raise HttpRefusal(NO_TOKEN_ERROR, http_code="forbidden")
        if is_local_request(headers, self._name) if self._on_loopback else not shows_data:
            return
        raise HttpRefusal(
            "This member has no admin token, so this request is only allowed locally. The member must listen on a "
            "loopback address, and you must connect to localhost or that address without a proxy. For remote access, "
            "configure an admin_token or an admin_token_file.",
            http_code="forbidden",
        )

    def answer(self, path: str, request: Mapping[str, object], client: str) -> dict[str, object]:
        """Handle a request for stored data. The caller must already have checked access."""
        if path in self._listing_routes:
            return self._listing_routes[path](self._stores(), request)
        if path not in self._edit_routes:
            raise HttpRefusal(f"there is no {path}", http_code="not_found")
        if not self._has_token:
            raise HttpRefusal(
                "Making changes requires an admin token, but none is configured for this endpoint.",
                http_code="forbidden",
            )
        return self._edit_routes[path](self._stores(), request, client)

    def _stores(self) -> Groups:
        if not isinstance(self._report, StoreReport):
            return self._report._page_groups()
        groups = self._report.store._groups
        (groups.whole or groups).attach()
        return groups


def is_local_request(headers: Message, own_name: str | None) -> bool:
    """Whether the request went directly to loopback and came from our own page or a non-browser client.

    The Host header must be a loopback address, localhost, or the configured host name (`own_name`). Any other name may
    belong to an attacker who pointed it at 127.0.0.1 (DNS rebinding).
    """
    host = headers.get("Host", "")
    try:
        name = urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return False
    own_origin = headers.get("Origin") in (None, f"http://{host}", f"https://{host}")
    own_host = is_loopback(name) or (own_name is not None and name == own_name.lower())
    return own_host and own_origin and not any(header in headers for header in PROXY_HEADERS)


def is_loopback(host: str) -> bool:
    """Whether `host` is "localhost" or a loopback address. Does not use DNS."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
