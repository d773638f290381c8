"""The deliberate differences from OpenFGA. Each one is in the manual.

The values of tokens and the texts of errors need no entry, because they are not compared.
"""

from .api import Answer, Call, dumps

OPENFGA_RESULTS_MAX = 1000


def list_is_not_truncated(call: Call, theirs: Answer, ours: Answer) -> bool:
    key = {"ListObjects": "objects", "ListUsers": "users"}.get(call.method)
    if not key or not theirs.ok or not ours.ok or len(theirs.body[key]) != OPENFGA_RESULTS_MAX:
        return False
    return set(map(dumps, theirs.body[key])) < set(map(dumps, ours.body[key]))


def inline_expression_is_refused(call: Call, _: Answer, ours: Answer) -> bool:
    return "$expression" in str(call) and ours.status == 400


def foreign_token_is_refused(call: Call, theirs: Answer, ours: Answer) -> bool:
    """OpenFGA's datastore in memory fails on some tokens that it did not issue."""
    if not isinstance(call.body, dict) or not call.body.get("continuation_token"):
        return False
    return theirs.status == 500 and ours.status == 400 and ours.body["code"] == "invalid_continuation_token"


# The predicate gets the call, OpenFGA's answer and ours.
ACCEPTED = [
    (list_is_not_truncated, "a unary list is never truncated silently"),
    (inline_expression_is_refused, "the experimental inline expressions are refused"),
    (foreign_token_is_refused, "continuation tokens are our own"),
]
