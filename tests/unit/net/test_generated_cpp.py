"""The network loop must not call the Python API."""

from __future__ import annotations

import pytest
from tests.harness.generated_cpp import function_body, generated_file, python_calls


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("buffer", ["buffer_reserve", "buffer_release"]),
        ("frame", ["frame_parse", "frame_seal"]),
        ("handshake", ["hello_encode", "hello_decode", "hello_check", "incarnation_check"]),
        ("message_codec", ["message_bytes", "message_encode", "message_decode", "get_entries", "get_snapshot"]),
        ("resolver", ["look_up", "resolver_body", "resolver_ask", "resolver_take", "resolver_stop"]),
        ("route", ["route_set", "route_next", "route_answer", "route_failed", "route_reached"]),
        (
            "tls",
            [
                "tls_new",
                "tls_free",
                "tls_shake",
                "tls_receive",
                "tls_send",
                "translate_error",
                "hears_tls",
                "show_secret",
                "find_secret",
            ],
        ),
        (
            "transport",
            [
                "transport_send",
                "transport_flush",
                "transport_on_event",
                "transport_tick",
                "transport_close",
                "read_input",
                "parse_input",
                "write_output",
                "on_message",
                "transport_set_tls",
            ],
        ),
        ("connections", ["leave", "connection_close", "dial", "take_answers", "accept_some"]),
        ("peer_authentication", ["on_hello", "on_welcome", "on_introduction", "secure", "insecure_close"]),
    ],
)
def test_network_functions_do_not_call_the_python_api(module: str, names: list[str]) -> None:
    path = generated_file(f"tenure._net.{module}")
    for name in names:
        assert python_calls(function_body(path, name)) == set(), name
