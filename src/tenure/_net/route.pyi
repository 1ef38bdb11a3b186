DIAL_ERRORS: dict[int, str]
