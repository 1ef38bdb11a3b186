"""A member's admin endpoint: a small HTTP server that reports its status and accepts changes from operators."""

from tenure.admin.client import AdminClient, ask_status
from tenure.admin.control import MemberControl
from tenure.admin.latency import Latencies
from tenure.admin.report import MemberReport
from tenure.admin.server import AdminServer
from tenure.admin.serving import serve
from tenure.admin.tls import ServerCertificate, client_tls

__all__ = [
    "AdminClient",
    "AdminServer",
    "Latencies",
    "MemberControl",
    "MemberReport",
    "ServerCertificate",
    "ask_status",
    "client_tls",
    "serve",
]
