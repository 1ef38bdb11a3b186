# Compiled code only; Python uses `tenure._dev.endpoint`.
CLOSE_REASON_NAMES: dict[int, str]
