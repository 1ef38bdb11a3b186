"""Warns if clients would reject a member's certificate, for example because it does not list the member's host."""

import contextlib
import ssl

from tenure._configuration.setting_warnings import report
from tenure.admin.tls import client_tls, load_certificate
from tenure.engine._directory.conversion import is_fresh
from tenure.engine._network.addresses import is_unspecified, split
from tenure.errors import CredentialsError
lazy from tenure._configuration.settings_file import Settings

HANDSHAKE_ROUNDS = 3  # enough for the client to receive the certificate, in any version of TLS


def warn_new_member_about_certificate(settings: Settings) -> None:
    """Check the certificate of a member that has no data yet, since it may have been issued before the host existed."""
    if settings.config.certificate_file is not None and is_fresh(settings.directory):
        with contextlib.suppress(CredentialsError):  # opening the member reports an unusable file
            warn_about_certificate(settings)


def warn_about_certificate(settings: Settings) -> None:
    """Warn if clients would reject the certificate. It is no error, since they may use another host name."""
    own, config = settings.own, settings.config
    if (certificate := load_certificate(config)) is None:
        return
    try:
        client = client_tls(config.authority_file or str(config.certificate_file))
    except CredentialsError as error:  # a member that has a secret starts without this file, but clients need it
        report(f"authority_file: {error}")
        return
    if config.authority_file is None:  # the clients' authority is unknown, so check only the names and dates
        client.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    client.verify_flags |= ssl.VERIFY_X509_STRICT  # as in Python's default context
    hosts = [split("address", address)[0] for address in (own.redis, own.dynamodb, own.admin) if address is not None]
    for host in dict.fromkeys(split("address", own.peer)[0] if is_unspecified(host) else host for host in hosts):
        if (reason := rejection_reason(certificate.context(), client, host)) is not None:
            report(
                f"member {settings.member_id}: clients of {host} may reject {config.certificate_file}: "
                f"{reason.rstrip('.')}. Get a new certificate from its issuer, or from `tenure certificate` if you "
                "have the authority's key"
            )


def rejection_reason(server: ssl.SSLContext, client: ssl.SSLContext, host: str) -> str | None:
    """Run a TLS handshake in memory. Returns why the client rejects the certificate, or None if it is accepted."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        ends = [
            client.wrap_bio(to_client, to_server, server_hostname=host),
            server.wrap_bio(to_server, to_client, server_side=True),
        ]
        for end in ends * HANDSHAKE_ROUNDS:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except (ssl.SSLError, ValueError) as error:
        return str(error)
    return None
