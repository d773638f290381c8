"""Sends each call to OpenFGA and to the server under test, and classifies the differences."""

import re
import time
from collections import Counter
from dataclasses import dataclass
from enum import Enum
from typing import Any

from .accepted import ACCEPTED, EVALUATIONS, Case
from .api import MUTATIONS, Answer, Call, Client, dumps

# OpenFGA takes exponential time on some cyclic data. At this deadline it fails a check, and ends a list silently.
DEADLINE_S = 1
REFERENCE_FLAGS = [
    f"--{name}={DEADLINE_S}s" for name in ("listObjects-deadline", "listUsers-deadline", "request-timeout")
]
# OpenFGA is asked again this often, or for this long, before a difference is held against the server under test.
REPEATS_MAX, REPEATS_MAX_S = 30, 2
# A kind of difference that has withstood this so often is not questioned again.
CONFIRMATIONS_MAX = 10


class Verdict(Enum):
    ACCEPTED = "accepted"
    LATE = "OpenFGA ran out of time"
    UNSTABLE = "OpenFGA gives both answers"
    INCONSISTENT = "OpenFGA's list contradicts its own checks"
    DIFFERENT = "DIFFERENT"


@dataclass
class Difference:
    verdict: Verdict
    kind: str
    # The successful mutations before the call.
    history: list[Call]
    call: Call
    theirs: Answer
    ours: Answer


class Pair:
    """The reference and the server under test. INVARIANT: between calls, each has the state that `history` produces.

    OpenFGA's datastores disagree in a few cases, so one on SQLite gives a second opinion on each difference.
    """

    def __init__(self, reference: Client, tested: Client, sqlite: Client) -> None:
        self.reference, self.tested, self.sqlite = reference, tested, sqlite
        self.history: list[Call] = []
        self.confirmed: Counter[str] = Counter()

    def restore(self, history: list[Call]) -> bool:
        """Starts again with new stores. Returns whether both servers accepted every call."""
        self.history = list(history)
        return self.reference.replay(history) and self.tested.replay(history)

    def send(self, call: Call) -> tuple[Answer, Difference | None]:
        """Returns OpenFGA's answer. A mutation that only one server accepts is undone, so that it has no later effects."""
        theirs, ours = self.reference.send(call), self.tested.send(call)
        difference = None
        if theirs != ours:
            difference = Difference(*self.classify(call, theirs, ours), list(self.history), call, theirs, ours)
        if call.method in MUTATIONS and theirs.ok and ours.ok:
            self.history.append(call)
        elif call.method in MUTATIONS and (theirs.ok or ours.ok):
            assert self.restore(self.history), "a server refused a call that it had accepted"
        return theirs, difference

    def classify(self, call: Call, theirs: Answer, ours: Answer) -> tuple[Verdict, str]:
        for applies, reason in ACCEPTED:
            if applies(Case(self.history, call, theirs, ours)):
                return Verdict.ACCEPTED, reason
        if call.method in EVALUATIONS and theirs.elapsed_s >= DEADLINE_S:
            return Verdict.LATE, call.method
        kind = describe(call, theirs, ours)
        if self.confirmed[kind] < CONFIRMATIONS_MAX and self.openfga_also_answers(call, theirs, ours):
            return Verdict.UNSTABLE, kind
        if theirs.ok and ours.ok and self.reference_checks_confirm(call, theirs, ours):
            return Verdict.INCONSISTENT, kind
        self.confirmed[kind] += 1
        return Verdict.DIFFERENT, kind

    def openfga_also_answers(self, call: Call, theirs: Answer, ours: Answer) -> bool:
        """OpenFGA evaluates branches concurrently, with a strategy chosen at random, so an error can race a result."""
        servers = [self.sqlite] if self.sqlite.replay(self.history) else []
        if call.method in EVALUATIONS:
            servers = [*servers, self.reference] * REPEATS_MAX
        unseen, end = parts(call, ours) - parts(call, theirs), time.monotonic() + REPEATS_MAX_S
        for server in servers:
            again = server.send(call)
            if again.elapsed_s >= DEADLINE_S or time.monotonic() > end:
                break
            unseen -= parts(call, again)
            if not unseen:
                return True
        return False

    def reference_checks_confirm(self, call: Call, theirs: Answer, ours: Answer) -> bool:
        """Whether OpenFGA's own check agrees with the tested list on every item that only one list has."""
        their_items, our_items = listed(call, theirs), listed(call, ours)
        if their_items == our_items or theirs.model != ours.model:
            return False
        for item in their_items ^ our_items:
            body = {name: value for name, value in call.body.items() if name in ("context", "authorization_model_id")}
            contextual = call.body.get("contextual_tuples")
            if call.method == "ListUsers":
                # A wildcard covers a user whether or not the user is also listed.
                if item in our_items and item.partition(":")[0] + ":*" in their_items:
                    return False
                key = {"object": "{type}:{id}".format(**call.body["object"]), "user": item}
                contextual = {"tuple_keys": contextual}
            else:
                key = {"object": item, "user": call.body["user"]}
            body |= {"tuple_key": key | {"relation": call.body["relation"]}, "contextual_tuples": contextual}
            if self.reference.send(Call("Check", body, call.store_id)).body.get("allowed") != (item in our_items):
                return False
        return True


def parts(call: Call, answer: Answer) -> set[str]:
    """Splits an answer into the parts that race independently."""
    whole = {dumps([answer.status, answer.model, answer.body])}
    if call.method != "BatchCheck" or list(answer.body or ()) != ["result"]:
        return whole
    return {
        dumps([answer.status, answer.model, list(answer.body["result"])]),
        *map(dumps, answer.body["result"].items()),
    }


def listed(call: Call, answer: Answer) -> set[str]:
    forms = {"object": "{type}:{id}", "userset": "{type}:{id}#{relation}", "wildcard": "{type}:*"}
    match call.method:
        case "ListObjects":
            return set(answer.body.get("objects", ()))
        case "StreamedListObjects":
            return {line["result"]["object"] for line in answer.body["lines"]}
        case "ListUsers":
            users = answer.body.get("users", ())
            if call.body["user_filters"][0].get("relation"):
                users = [user for user in users if "userset" in user]
            return {form.format(**user[name]) for user in users for name, form in forms.items() if user.get(name)}
    return set()


def describe(call: Call, theirs: Answer, ours: Answer) -> str:
    """Names the kind of a difference, without the names and ids that vary from seed to seed."""
    if theirs.status != ours.status or not theirs.ok and code(theirs) != code(ours):
        cause = re.sub(
            r"'[^']*'|\"[^\"]*\"|`[^`]*`|\S*[\d:#@]\S*[^\s:]", "", (theirs.messages or ours.messages or [""])[0]
        )
        outcomes = [f"{answer.status} {code(answer)}".strip() for answer in (theirs, ours)]
        return f"{call.method}: {outcomes[0]} became {outcomes[1]} ({' '.join(cause.split()[:6])})"
    if theirs.body == ours.body:
        return f"{call.method}: the header with the model's id"
    return f"{call.method}: {first_difference(theirs.body, ours.body, 'body')}"


def code(answer: Answer) -> str:
    body = answer.body if isinstance(answer.body, dict) else {}
    return str(body.get("error", body).get("code", ""))


def first_difference(theirs: Any, ours: Any, path: str) -> str:
    if isinstance(theirs, dict) and isinstance(ours, dict):
        is_map = path.endswith((".result", ".relations", ".conditions", ".parameters", ".context"))
        # The sizes of pages come last, because they differ whenever the items do.
        names = sorted(theirs | ours, key=lambda name: name == "page_sizes")
        name = next(name for name in names if theirs.get(name, ...) != ours.get(name, ...))
        path += ".*" if is_map else f".{name}"
        if name not in theirs or name not in ours:
            return f"{path} is {'missing' if name in theirs else 'extra'}"
        return first_difference(theirs[name], ours[name], path)
    if isinstance(theirs, list) and isinstance(ours, list):
        if len(theirs) != len(ours):
            return f"{path} has {'fewer' if len(ours) < len(theirs) else 'more'} items"
        return next(first_difference(*items, path + "[]") for items in zip(theirs, ours) if items[0] != items[1])
    if isinstance(theirs, bool) or theirs is None or ours is None or path.endswith("_error"):
        shown = ["{…}" if isinstance(value, dict) else dumps(value) for value in (theirs, ours)]
        return f"{path} {shown[0]} became {shown[1]}"
    return f"{path} differs"
