"""The deliberate differences from OpenFGA. Each one is in the manual.

The values of tokens and the texts of errors need no entry, because they are not compared.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .api import Answer, Call, dumps, key_of
from .graph import Graph, contextual_keys

OPENFGA_RESULTS_MAX = 1000
DEPTH_MAX = 24
EVALUATIONS = {"Check", "BatchCheck", "ListObjects", "StreamedListObjects", "ListUsers"}


@dataclass
class Case:
    # The successful mutations before the call.
    history: list[Call]
    call: Call
    theirs: Answer
    ours: Answer

    def we_say(self, pattern: str) -> bool:
        return any(re.search(pattern, message) for message in self.ours.messages)

    def they_say(self, pattern: str) -> bool:
        return any(re.search(pattern, message) for message in self.theirs.messages)

    def users(self) -> tuple[set[str], set[str]]:
        """Returns the users that only OpenFGA lists, and those that only we list."""
        if self.call.method != "ListUsers" or not self.theirs.ok or not self.ours.ok:
            return set(), set()
        theirs, ours = (set(map(dumps, answer.body["users"])) for answer in (self.theirs, self.ours))
        return theirs - ours, ours - theirs

    def differs_only_in_errors(self) -> bool:
        """Whether the checks of a batch that both servers answered have the same answers."""
        if self.call.method != "BatchCheck" or not self.theirs.ok or not self.ours.ok:
            return not (self.theirs.ok and self.ours.ok) or self.call.method == "StreamedListObjects"
        theirs, ours = self.theirs.body["result"], self.ours.body["result"]
        return all(theirs[key] == ours[key] for key in theirs if "allowed" in theirs[key] and "allowed" in ours[key])


def list_is_not_truncated(case: Case) -> bool:
    key = {"ListObjects": "objects", "ListUsers": "users"}.get(case.call.method)
    theirs, ours = case.theirs, case.ours
    if not key or not theirs.ok or not ours.ok or len(theirs.body[key]) != OPENFGA_RESULTS_MAX:
        return False
    return set(map(dumps, theirs.body[key])) < set(map(dumps, ours.body[key]))


def inline_expression_is_refused(case: Case) -> bool:
    return "$expression" in str(case.call) and case.ours.status == 400


def foreign_token_is_refused(case: Case) -> bool:
    """OpenFGA's datastore in memory fails on some tokens that it did not issue."""
    if not isinstance(case.call.body, dict) or not case.call.body.get("continuation_token"):
        return False
    ours = case.ours
    return case.theirs.status == 500 and ours.status == 400 and ours.body["code"] == "invalid_continuation_token"


def token_passes_other_types(case: Case) -> bool:
    if case.call.method != "ReadChanges" or not case.theirs.ok or not case.call.body.get("type"):
        return False
    return not case.theirs.body["changes"] and case.ours.body == case.theirs.body | {"continuation_token": "<token>"}


def name_is_too_long(case: Case) -> bool:
    pattern = "bytes long: the maximum is 1024|too long once escaped|needs a CEL identifier"
    return case.we_say(pattern) and case.differs_only_in_errors()


def malformed_name_is_refused(case: Case) -> bool:
    applies = case.call.method == "ListUsers" or (case.call.method == "Write" and '"deletes"' in str(case.call))
    return applies and case.we_say("^`.*` is not (an object|a user)")


def condition_does_not_decide(case: Case) -> bool:
    failed = case.call.method in EVALUATIONS and case.they_say("failed to evaluate relationship condition")
    return failed and case.ours.ok and case.differs_only_in_errors()


def condition_is_on_the_way(case: Case) -> bool:
    """OpenFGA reads no tuple if its graph has no path to the filter, and that graph omits some operands."""
    is_empty = case.call.method == "ListUsers" and case.theirs.ok and not case.theirs.body["users"]
    return is_empty and case.we_say("cannot be evaluated|missing context parameters")


def nested_groups_stop_at_the_same_depth(case: Case) -> bool:
    """OpenFGA has shortcuts for recursive relations, which count fewer levels."""
    return case.we_say("maximum depth") and case.differs_only_in_errors() and has_long_chain(case)


def long_chain_does_not_decide(case: Case) -> bool:
    is_answered = case.ours.ok and case.differs_only_in_errors()
    return is_answered and case.they_say("too many rewrite rules|resolution depth") and has_long_chain(case)


def has_long_chain(case: Case) -> bool:
    graph = Graph(case.history, case.call)
    return any(graph.width(start) >= DEPTH_MAX for start in graph.starts())


def openfga_fails_internally(case: Case) -> bool:
    return case.call.method in EVALUATIONS and case.theirs.status == 500 and "\\u0001" in str(case.call)


def model_is_validated_differently(case: Case) -> bool:
    if case.call.method != "WriteAuthorizationModel":
        return False
    return case.we_say("this always fails") or (case.ours.ok and case.they_say(r"SourceInfo|\(int, double\)"))


def inexact_double_is_accepted(case: Case) -> bool:
    return case.ours.ok and case.they_say("cannot be represented as a float64")


def empty_context_is_absent(case: Case) -> bool:
    if case.call.method == "ReadAssertions" and case.theirs.ok and case.ours.ok:
        theirs, ours = (
            dumps(answer.body).replace('"context": {}, "name"', '"context": null, "name"')
            for answer in (case.theirs, case.ours)
        )
        return theirs == ours
    has_empty = any('"context": {}' in str(call) for call in (*case.history, case.call))
    return case.theirs.status == 409 and case.ours.ok and has_empty


def only_the_filtered_kind_is_listed(case: Case) -> bool:
    only_theirs, only_ours = case.users()
    if not only_theirs or only_ours or not case.call.body["user_filters"][0].get("relation"):
        return False
    return not any(user.startswith('{"userset"') for user in only_theirs)


def wildcard_covers_the_user(case: Case) -> bool:
    only_theirs, only_ours = case.users()
    return bool(only_ours) and not only_theirs and any("wildcard" in user for user in case.theirs.body["users"])


def conflicting_contextual_tuples_are_refused(case: Case) -> bool:
    body = case.call.body
    items = body.get("checks", [body]) if isinstance(body, dict) and case.we_say("given twice with different") else []
    for item in items:
        keys = contextual_keys(item)
        if len({dumps(key) for key in keys}) > len(set(map(key_of, keys))):
            return case.differs_only_in_errors()
    return False


def list_with_an_overridden_ban_is_refused(case: Case) -> bool:
    return case.call.method not in ("Check", "BatchCheck") and case.we_say("would override a stored ban")


def excluded_side_has_a_cycle(case: Case) -> bool:
    """OpenFGA denies if it meets a cycle there, which depends on the strategy that it happens to choose."""
    if case.call.method not in EVALUATIONS or not case.theirs.ok or not case.ours.ok:
        return False
    theirs, ours = granted(case.theirs.body), granted(case.ours.body)
    graph = Graph(case.history, case.call)
    return theirs < ours and all(any(map(graph.subtracts_a_cycle, graph.starts(item))) for item in ours - theirs)


def granted(body: dict[str, Any]) -> set[str]:
    checks = body.get("result", {"": body})
    lists = [item for name in ("objects", "lines", "users") for item in body.get(name, ())]
    return {key for key, result in checks.items() if result.get("allowed")} | set(map(dumps, lists))


ACCEPTED: list[tuple[Callable[[Case], bool], str]] = [
    (list_is_not_truncated, "a unary list is never truncated silently"),
    (inline_expression_is_refused, "the experimental inline expressions are refused"),
    (foreign_token_is_refused, "continuation tokens are our own"),
    (token_passes_other_types, "the token of ReadChanges advances past the changes of other types"),
    (name_is_too_long, "names and IDs have limits once they are escaped"),
    (malformed_name_is_refused, "a malformed name in a deletion or in ListUsers is refused"),
    (inexact_double_is_accepted, "a double takes any decimal string"),
    (condition_does_not_decide, "a condition that does not decide the answer is no error"),
    (condition_is_on_the_way, "ListUsers fails at an undecided condition on the way to a user"),
    (nested_groups_stop_at_the_same_depth, "nested groups have the limit of any other chain"),
    (openfga_fails_internally, "a control character in the name of a parameter is no internal error"),
    (model_is_validated_differently, "a few conditions and source information are validated differently"),
    (empty_context_is_absent, "an empty context equals an absent one"),
    (only_the_filtered_kind_is_listed, "ListUsers lists only the kind of user that the filter names"),
    (wildcard_covers_the_user, "ListUsers may list users that a wildcard covers"),
    (conflicting_contextual_tuples_are_refused, "contextual tuples with one key and different conditions are refused"),
    (list_with_an_overridden_ban_is_refused, "a list fails if a contextual tuple would override a ban"),
    (long_chain_does_not_decide, "a long chain that does not decide the answer is no error"),
    (excluded_side_has_a_cycle, "a cycle on the right of an exclusion is evaluated like any other"),
]
