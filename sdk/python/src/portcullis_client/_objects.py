"""Converts between the IDs of an application and objects such as `document:Q3%20plan`."""

import re
from urllib.parse import quote, unquote
from uuid import UUID

from ._errors import UsageError

ID_BYTES_MAX = 1024
TYPE = re.compile(r"[a-z][a-z0-9_]*(/[a-z][a-z0-9_]*)*")
PSEUDONYM = re.compile(r"~[0-9a-f]{40}")


def object_ref(type: str, id: str | int | UUID) -> str:
    """Returns `type:id` with the ID escaped, so that it cannot name a wildcard, a userset or another object.

    Raises `UsageError` if the type is malformed, or if the ID is empty or longer than 1,024 bytes once escaped.
    """
    if not TYPE.fullmatch(type):
        raise UsageError(f"`{type}` is not a type: use lower-case letters, digits and `_`, with a letter first")
    # Otherwise every anonymous caller would be `user:None`.
    if isinstance(id, bool) or not isinstance(id, str | int | UUID):
        raise UsageError(f"an ID must be a string, an integer or a UUID, not `{id.__class__.__name__}`")
    try:
        # `str` would give the name of an enum's member instead of its value.
        escaped = _escape(id if isinstance(id, str) else str(int(id) if isinstance(id, int) else id))
    except UnicodeError:
        raise UsageError("the ID is not valid Unicode") from None
    if not 0 < len(escaped) <= ID_BYTES_MAX:
        raise UsageError(f"an ID must have 1 to {ID_BYTES_MAX} bytes once escaped, not {len(escaped)}")
    return f"{type}:{escaped}"


def parse_object(text: str) -> tuple[str, str]:
    """Returns the type and the unescaped ID. Raises `UsageError` for anything else, such as a wildcard or a userset."""
    type, _, escaped = text.partition(":")
    if TYPE.fullmatch(type) and PSEUDONYM.fullmatch(escaped):
        return type, escaped
    id = unquote(escaped)
    if not id or object_ref(type, id) != text:
        raise UsageError(f"`{text}` is not an object: give `type:id`, with the ID escaped")
    return type, id


def _escape(name: str) -> str:
    return quote(name, safe="/|=+@:").replace("~", "%7E")
