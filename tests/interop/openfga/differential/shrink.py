"""Reduces a difference to a small example of the same kind, by replaying it with parts left out."""

import time
from collections.abc import Iterator
from dataclasses import replace
from itertools import islice, takewhile
from typing import Any

from .api import Call
from .compare import Difference, Pair, describe

OPTIONAL = {"context", "contextual_tuples", "consistency", "authorization_model_id", "condition", "writes", "deletes"}


def shrink(pair: Pair, difference: Difference, duration_s: float) -> Difference:
    deadline = time.monotonic() + duration_s

    def reproduces(history: list[Call], call: Call) -> bool:
        # OpenFGA alone rules out most candidates, and much faster.
        if (
            not pair.reference.replay(history)
            or (theirs := pair.reference.send(call)).status != difference.theirs.status
        ):
            return False
        if not pair.tested.replay(history):
            return False
        ours = pair.tested.send(call)
        return theirs != ours and describe(call, theirs, ours) == difference.kind

    # After a success, the candidates before `position` have already failed.
    smallest, position = [*difference.history, difference.call], 0
    while time.monotonic() < deadline:
        remaining = islice(enumerate(candidates(smallest[:-1], smallest[-1])), position, None)
        timely = takewhile(lambda _: time.monotonic() < deadline, remaining)
        found = next(((index, calls) for index, calls in timely if reproduces(calls[:-1], calls[-1])), None)
        if not found and position == 0:
            break
        position, smallest = found or (0, smallest)
    # The search does not classify, so it may have drifted to a difference that is accepted.
    example = pair.send(smallest[-1])[1] if pair.restore(smallest[:-1]) else None
    return example if example and example.verdict == difference.verdict else difference


def candidates(history: list[Call], call: Call) -> Iterator[list[Call]]:
    models = [step for step in history if step.method in ("CreateStore", "WriteAuthorizationModel")]
    if models != history:
        yield [*models, call]
    for fewer in shorter(history):
        yield [*fewer, call]
    calls = [*history, call]
    for index, step in reversed(list(enumerate(calls))):
        for body in smaller(step.body):
            yield [*calls[:index], replace(step, body=body), *calls[index + 1 :]]


def shorter(items: list) -> Iterator[list]:
    size = len(items)
    while size:
        for start in range(0, len(items), size):
            yield items[:start] + items[start + size :]
        size //= 2


def smaller(value: Any, key: str = "") -> Iterator[Any]:
    if isinstance(value, list):
        yield from shorter(value)
        for index, item in enumerate(value):
            yield from ([*value[:index], less, *value[index + 1 :]] for less in smaller(item))
    elif isinstance(value, dict):
        yield from (without(value, name) for name in value if name in OPTIONAL or key in ("context", "conditions"))
        if "type" in value and (value.get("metadata") or {}).get("relations"):
            for name in value.get("relations", ()):
                metadata = value["metadata"] | {"relations": without(value["metadata"]["relations"], name)}
                yield value | {"relations": without(value["relations"], name), "metadata": metadata}
        yield from value.get("union", value.get("intersection", {})).get("child", ())
        yield from value.get("difference", {}).values()
        for name, item in value.items():
            yield from (value | {name: less} for less in smaller(item, name))


def without(mapping: dict, name: str) -> dict:
    return {key: value for key, value in mapping.items() if key != name}
