"""The network loop must not call the Python API."""

import pytest
from tests.harness.generated_cpp import function_body, generated_file, python_calls


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("buffer", ["buffer_reserve", "buffer_release"]),
        ("frame", ["frame_parse", "frame_seal"]),
        ("handshake", ["hello_encode", "hello_decode", "hello_check", "incarnation_check"]),
        ("message_codec", ["message_bytes", "message_encode", "message_decode", "get_entries", "get_snapshot"]),
        ("resolver", ["look_up", "resolver_body", "resolver_submit", "resolver_take", "resolver_stop"]),
        ("route", ["route_set", "route_next", "route_on_lookup", "route_failed", "route_reached"]),
        (
            "tls",
            [
                "tls_new",
                "tls_free",
                "tls_handshake_step",
                "tls_receive",
                "tls_send",
                "translate_error",
                "peek_tls_start",
                "present_secret",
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
        ("connections", ["transport_leave", "connection_close", "dial", "handle_lookups", "accept_connections"]),
        (
            "peer_authentication",
            ["on_hello", "on_welcome", "on_introduction", "advance_tls_handshake", "close_after_tls_failure"],
        ),
    ],
)
def test_network_functions_do_not_call_the_python_api(module: str, names: list[str]) -> None:
    path = generated_file(f"tenure._net.{module}")
    for name in names:
        assert python_calls(function_body(path, name)) == set(), name
