"""What settings, records and cached results know about users' classes: dataclasses, pydantic models and their hints.

`plain_data` turns a value into what JSON can hold, and `converters` turns that back into the declared type.
`replicated` uses none of this, since it follows pickle's rules.
"""
