"""Replaces one field of a valid call with an invalid or unusual value."""

import copy
from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import Any

from .api import ROUTES, Call

UNKNOWN_ID = "01ARZ3NDEKTSV4RRFFQ69G5FAV"
IDS = [UNKNOWN_ID, UNKNOWN_ID.lower(), "nosuch", "Z" * 26]
# `{}` stands for the type in the value that is replaced.
OBJECTS = [
    "",
    "x",
    "plain",
    "{}:",
    ":1",
    "nosuch:1",
    "{}:*",
    "{}:a:b",
    "{}:a b",
    "{}:a#b",
    "{}:a\tb",
    "{}:a\x01",
    "{}:a\u00a0b",
]
OBJECTS += ["{}:**", "{}:" + "x" * 256, "{}:" + "é" * 200]
USERS = [
    *OBJECTS,
    "*",
    "{}:1#",
    "{}:*#parent",
    "{}:1#parent#parent",
    "{}:1#parent",
    "nosuch:1#member",
    "{}:" + "x" * 512,
]
NAMES = ["", "nosuch", "a b", "a#b", "a@b", "n" * 51, "n" * 255, 1]
VALUES = {
    "object": OBJECTS,
    "user": USERS,
    "relation": [*NAMES, "parent"],
    "type": [*NAMES, "user"],
    "id": ["", "*", "a:b", "a b", "a#b", "a#", "x" * 300],
    "name": ["", "x", "nosuch", "a b", "a:b", "é" * 5, "n" * 65],
    "correlation_id": ["", "c0", "a b", "a_B-1", "c" * 36, "c" * 37],
    "authorization_model_id": [*IDS, ""],
    "consistency": ["UNSPECIFIED", "nosuch", 200, 7],
    "context": [None, [], "text", {"a\x01": 1}],
    "condition": [None, {}, {"name": "nosuch"}],
    "page_size": [0, -1, 100, 101, "2", "two"],
    "continuation_token": ["", "!", "abc", "AAAA", "bm9zdWNo"],
    "start_time": ["2999-01-01T00:00:00Z", "1960-01-01T00:00:00Z", "yesterday"],
    "on_duplicate": ["", "IGNORE", "nosuch"],
    "on_missing": ["", "IGNORE", "nosuch"],
}


def variants(call: Call) -> Iterator[Call]:
    """Yields every fault of a call."""
    if "{store_id}" in ROUTES[call.method][1]:
        yield from (replace(call, store_id=id) for id in IDS)
    if call.id:
        yield from (replace(call, id=id) for id in IDS)
    for path in paths(call.body):
        yield from (replace(call, body=body) for body in replacements(call.body, path))


def inject(random: Random, call: Call) -> Call:
    choices = list(paths(call.body))
    if not choices or random.random() < 0.1:
        return replace(call, **{"id" if call.id else "store_id": random.choice(IDS)})
    return replace(call, body=random.choice(list(replacements(call.body, random.choice(choices)))))


def paths(value: Any, path: tuple = ()) -> Iterator[tuple]:
    items = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, item in items:
        yield (*path, key)
        if key != "context":
            yield from paths(item, (*path, key))


def replacements(body: dict, path: tuple) -> Iterator[dict]:
    """Yields the body without the field at `path`, and with each of its odd values."""
    *parents, key = path

    def changed() -> tuple[dict, Any]:
        parent = whole = copy.deepcopy(body)
        for step in parents:
            parent = parent[step]
        return whole, parent

    whole, parent = changed()
    old = parent.pop(key)
    values = [old + old[:1]] if isinstance(old, list) else VALUES.get(key, [])
    if path[0] == "deletes" and key in ("object", "relation"):
        # OpenFGA's datastore in memory takes an incomplete key as a pattern, and deletes all that it matches.
        values = [value for value in values if value not in ("", "plain", "{}:")]
    else:
        yield whole
    # The object of `ListUsers` is a message, whose fields have their own faults.
    for value in [] if key == "object" and isinstance(old, dict) else values:
        whole, parent = changed()
        parent[key] = value.format(str(old).partition(":")[0]) if isinstance(value, str) else value
        yield whole
