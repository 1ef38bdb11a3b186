"""The text with which a leader refuses a write because of clients' leases, for tests that simulate the leader."""


def lease_refusal(wait_ms: int, prefix: bytes = b"flags/") -> bytes:
    text = f"TRYAGAIN a transaction over groups or a lease is in the way for {wait_ms} ms, on the prefix 0x"
    return (text + prefix.hex()).encode()
