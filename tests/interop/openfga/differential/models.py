"""Builds authorization models as JSON, from parts or at random."""

from random import Random

from .conditions import EXPRESSIONS, condition

TYPES = ["group", "folder", "document", "team-a", "a.b", "a/b", "Org", "definition", "système"]
RELATIONS = ["member", "viewer", "editor", "owner", "isOk", "permission", "a-b", "a.b", "a/b", "nil", "_x", "1st", "é"]
CONDITIONS = ["allowed", "inRange", "with-dash", "caveat"]
THIS = {"this": {}}


def computed(relation: str) -> dict:
    return {"computedUserset": {"relation": relation}}


def through(tupleset: str, relation: str) -> dict:
    return {"tupleToUserset": {"tupleset": {"relation": tupleset}, "computedUserset": {"relation": relation}}}


def union(*children: dict) -> dict:
    return {"union": {"child": list(children)}}


def intersection(*children: dict) -> dict:
    return {"intersection": {"child": list(children)}}


def difference(base: dict, subtract: dict) -> dict:
    return {"difference": {"base": base, "subtract": subtract}}


def definition(name: str, relations: dict[str, tuple[dict, list[str]]]) -> dict:
    """Each relation has a rewrite and its allowed subjects, such as `user:*` or `group#member with allowed`."""
    if not relations:
        return {"type": name}
    allowed = {key: {"directly_related_user_types": list(map(reference, value[1]))} for key, value in relations.items()}
    return {
        "type": name,
        "relations": {key: value[0] for key, value in relations.items()},
        "metadata": {"relations": allowed},
    }


def reference(text: str) -> dict:
    subject, _, name = text.partition(" with ")
    kind, _, relation = subject.removesuffix(":*").partition("#")
    optional = {"relation": relation, "condition": name}
    wildcard = {"wildcard": {}} if subject.endswith(":*") else {}
    return {"type": kind} | wildcard | {key: value for key, value in optional.items() if value}


def document(types: dict[str, dict], *conditions: dict) -> dict:
    definitions = [definition(name, relations) for name, relations in types.items()]
    body = {"schema_version": "1.1", "type_definitions": definitions}
    return body | ({"conditions": {one["name"]: one for one in conditions}} if conditions else {})


class Model:
    """A random model, which is usually valid. A successor keeps most of its predecessor, so many tuples stay valid."""

    def __init__(self, random: Random, previous: Model | None = None) -> None:
        self.random = random
        if previous:
            self.names = {kind: list(relations) for kind, relations in previous.names.items()}
            self.expressions = dict(previous.expressions)
            if self.expressions and random.random() < 0.3:
                self.expressions[random.choice(list(self.expressions))] = random.choice(list(EXPRESSIONS))
            relations = self.names[random.choice(self.resource_types())]
            if len(relations) > 2 and random.random() < 0.3:
                relations.pop()
        else:
            self.names = {kind: [] for kind in random.choice([["user"], ["user", "employee"]])}
            for kind in random.sample(TYPES, random.randint(1, 3)):
                self.names[kind] = ["parent", *random.sample(RELATIONS, random.randint(2, 4))]
            names = random.sample(CONDITIONS, random.choice([0, 0, 1, 2, 3]))
            self.expressions = {name: random.choice(list(EXPRESSIONS)) for name in names}
        self.types: dict[str, dict[str, tuple[dict, list[str]]]] = {kind: {} for kind in self.names}
        for kind, relations in self.names.items():
            for name in relations:
                keep = previous and random.random() < 0.7
                self.types[kind][name] = previous.types[kind][name] if keep else self.relation(kind, name)

    def body(self) -> dict:
        return document(self.types, *(condition(name, expression) for name, expression in self.expressions.items()))

    def resource_types(self) -> list[str]:
        return [kind for kind, relations in self.names.items() if relations]

    def user_types(self) -> list[str]:
        return [kind for kind, relations in self.names.items() if not relations]

    def parameters(self, *conditions: str) -> list[str]:
        """Returns the parameters of these conditions, by default of all."""
        names = conditions or self.expressions
        return sorted({parameter for name in names for parameter in EXPRESSIONS[self.expressions[name]].split()})

    def relation(self, kind: str, name: str) -> tuple[dict, list[str]]:
        random = self.random
        if name == "parent":
            parents = [random.choice([kind, *self.resource_types()]) for _ in range(random.randint(1, 2))]
            return THIS, list(dict.fromkeys(map(self.maybe_conditional, parents)))
        # A computed relation refers to an earlier one, because a cycle of them is invalid.
        leaves = [computed(earlier) for earlier in self.types[kind] if earlier != "parent"]
        for parent in self.types[kind]["parent"][1]:
            leaves += [through("parent", other) for other in random.sample(self.names[parent.split()[0]][1:], 1)]
        random.shuffle(leaves)
        leaves = leaves[: random.choice([0, 1, 1, 2, 3])]
        if not leaves or random.random() < 0.75:
            leaves.insert(0 if random.random() < 0.8 else len(leaves), THIS)
        subjects = [random.choice(self.user_types()), *(self.subject() for _ in range(random.randint(0, 3)))]
        return self.combine(leaves), list(
            dict.fromkeys(map(self.maybe_conditional, subjects))
        ) if THIS in leaves else []

    def combine(self, leaves: list[dict]) -> dict:
        if len(leaves) == 1:
            return leaves[0]
        operator = self.random.choice([union, union, union, intersection, difference])
        if operator is not difference and self.random.random() < 0.5:
            return operator(*leaves)
        middle = self.random.randrange(1, len(leaves))
        return operator(self.combine(leaves[:middle]), self.combine(leaves[middle:]))

    def subject(self) -> str:
        user, kind = self.random.choice(self.user_types()), self.random.choice(self.resource_types())
        userset = f"{kind}#{self.random.choice(self.names[kind][1:])}"
        return self.random.choices([user, f"{user}:*", userset, kind, f"{kind}:*"], [3, 3, 6, 0.5, 0.3])[0]

    def maybe_conditional(self, subject: str) -> str:
        if self.expressions and self.random.random() < 0.3:
            return f"{subject} with {self.random.choice(list(self.expressions))}"
        return subject
