"""The usersets that a call can reach, which tell whether a difference has a long chain or a cycle as its cause."""

from collections.abc import Iterator
from typing import Any

from .api import Call, dumps, key_of

Json = dict[str, Any]
# An object and one of its relations.
Node = tuple[str, str]


def contextual_keys(item: Json) -> list[Json]:
    given = item.get("contextual_tuples") or []
    return list(given.get("tuple_keys") or []) if isinstance(given, dict) else list(given)


class Graph:
    def __init__(self, history: list[Call], call: Call) -> None:
        self.body: Json = call.body
        models = {one.binds: one.body for one in history if one.method == "WriteAuthorizationModel"}
        model = models.get(self.body.get("authorization_model_id", ""), list(models.values())[-1])
        self.rewrites: dict[str, Json] = {one["type"]: one.get("relations") or {} for one in model["type_definitions"]}
        stored: dict[str, Json] = {}
        for write in (one.body for one in history if one.method == "Write"):
            for key in (write.get("deletes") or {}).get("tuple_keys", ()):
                stored.pop(key_of(key), None)
            stored |= {key_of(key): key for key in (write.get("writes") or {}).get("tuple_keys", ())}
        contextual = [key for item in self.body.get("checks", [self.body]) for key in contextual_keys(item)]
        self.users: dict[Node, set[str]] = {}
        for key in (*stored.values(), *contextual):
            self.users.setdefault((key["object"], key["relation"]), set()).add(key["user"])

    def starts(self, result: str | None = None) -> list[Node]:
        """Returns where the evaluation of one result begins, given its correlation id or its JSON, or that of any."""
        body = self.body
        if "type" in body:
            objects = {name for name, _ in self.users if name.startswith(body["type"] + ":")}
            return [(name, body["relation"]) for name in objects if result is None or dumps(name) in result]
        if "object" in body:
            return [("{type}:{id}".format(**body["object"]), body["relation"])]
        items = [item for item in body.get("checks", [body]) if result in (None, item.get("correlation_id", ""))]
        return [(item["tuple_key"]["object"], item["tuple_key"]["relation"]) for item in items]

    def width(self, start: Node) -> int:
        """Returns the number of objects that can be reached, which bounds the length of a chain."""
        return len({name for name, _ in self.reach([start])})

    def subtracts_a_cycle(self, start: Node) -> bool:
        excluded = [other for node in self.reach([start]) for other, is_excluded in self.edges(node) if is_excluded]
        return any(node in self.reach([other for other, _ in self.edges(node)]) for node in self.reach(excluded))

    def reach(self, starts: list[Node]) -> set[Node]:
        reached, waiting = set(starts), list(starts)
        while waiting:
            found = {other for other, _ in self.edges(waiting.pop())} - reached
            reached |= found
            waiting += found
        return reached

    def edges(self, node: Node) -> Iterator[tuple[Node, bool]]:
        """Yields the usersets that one reads, each with whether it is on the right of an exclusion."""
        name, relation = node
        waiting: list[tuple[Json, bool]] = [(self.rewrites.get(name.partition(":")[0], {}).get(relation, {}), False)]
        while waiting:
            rewrite, is_excluded = waiting.pop()
            match rewrite:
                case {"this": _}:
                    usersets = (user.partition("#") for user in self.users.get(node, ()) if "#" in user)
                    yield from (((other, member), is_excluded) for other, _, member in usersets)
                case {"computedUserset": {"relation": computed}}:
                    yield (name, computed), is_excluded
                case {"tupleToUserset": {"tupleset": {"relation": tupleset}, "computedUserset": {"relation": target}}}:
                    yield from (((parent, target), is_excluded) for parent in self.users.get((name, tupleset), ()))
                case {"union": {"child": children}} | {"intersection": {"child": children}}:
                    waiting += [(child, is_excluded) for child in children]
                case {"difference": {"base": base, "subtract": subtract}}:
                    waiting += [(base, is_excluded), (subtract, True)]
