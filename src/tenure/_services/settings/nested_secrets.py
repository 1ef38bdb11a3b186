"""Shows the plain fields of a nested setting that also has secrets.

Only what the type declares is shown, since any other key may be a former name of a secret.
"""

import json
from typing import Any
lazy from collections.abc import Sequence

from tenure._services.settings.schemas import EACH, Number
from tenure._services.settings.url_passwords import SECRET_MASK
lazy from tenure._services.settings.catalog import Field

MASKED = json.dumps(SECRET_MASK)


def without_secrets(field: Field, value: Any) -> str:
    """Return the parsed value of a secret field as JSON, with masks. It is `MASKED` if no part can be shown."""
    return concealed(value, json.loads(field.shapes[0]) if field.shapes else "any", field.secret_paths or [()])


def concealed(value: Any, shape: Any, paths: Sequence[tuple[str, ...]]) -> str:
    if value is None or not (paths or isinstance(value, dict | list)):
        return value.text if isinstance(value, Number) else json.dumps(value, ensure_ascii=False)
    inner = shapes_inside(value, shape) if paths else dict.fromkeys(members_of(value))
    if inner is None or () in paths or (isinstance(value, dict) and (EACH,) in paths):  # the names may be secret too
        return MASKED
    texts = {
        name: concealed(value[name], part, [path[1:] for path in paths if path[0] in (EACH, str(name))])
        for name, part in inner.items()
    }
    if isinstance(value, list):
        return f"[{', '.join(texts.values())}]"
    return f"{{{', '.join(f'{json.dumps(name, ensure_ascii=False)}: {text}' for name, text in texts.items())}}}"


def shapes_inside(value: Any, shape: Any) -> dict[Any, Any] | None:
    """Return the shapes of the declared members of `value`, or None if `shape` does not describe such a container."""
    match shape, value:
        case (["fields", dict(shapes), _], dict()):
            return {name: shapes[name] for name in value if name in shapes}
        case (["dict", item], dict()) | (["list", item], list()):
            return dict.fromkeys(members_of(value), item)
        case (["within", inner, _], _):
            return shapes_inside(value, inner)
        case (["any of", list(shapes)], _) if "any" not in shapes:
            fitting = [found for member in shapes if (found := shapes_inside(value, member)) is not None]
            return max(fitting, key=len, default=None)
    return None


def members_of(container: dict[str, Any] | list[Any]) -> dict[Any, Any]:
    """Return the members of a JSON object by name, or those of a list by index."""
    return container if isinstance(container, dict) else dict(enumerate(container))
