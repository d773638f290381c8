"""Changes that make a valid model invalid, or unusual. OpenFGA decides which."""

from .conditions import condition, type_of
from .models import THIS, computed, definition, difference, intersection, through, union

DIRECT = (THIS, ["user"])
# The relations of an additional type `odd`.
RELATIONS = [
    *(
        {name: DIRECT}
        for name in ("self", "this", "", "a b", "a:b", "a#b", "a@b", "*", "...", "r" * 50, "r" * 51, "é" * 50)
    ),
    *({"a": (THIS, allowed)} for allowed in ([], ["nosuch"], ["user#nosuch"], ["user with nosuch"], ["user", "user"])),
    *({"a": (THIS, allowed)} for allowed in (["odd#a"], ["odd#a", "user"], ["odd:*"], ["user with $expression"])),
    *({"a": (tree, [])} for tree in ({}, computed("a"), computed("nosuch"), computed(""), through("nosuch", "a"))),
    *(
        {"a": (tree, ["user"])}
        for tree in (union(), union(THIS), intersection(), intersection(THIS), union(THIS, THIS))
    ),
    *({"a": (tree, ["user"])} for tree in (union(THIS, {}), {"difference": {"base": THIS}}, difference(THIS, THIS))),
    *({"a": (operator(THIS, computed("a")), ["user"])} for operator in (union, intersection, difference)),
    {"a": DIRECT, "b": (computed("a"), ["user"])},
    {"a": (computed("b"), []), "b": (computed("a"), [])},
    {"a": (union(THIS, computed("b")), ["user"]), "b": (union(THIS, computed("a")), ["user"])},
    {"a": (THIS, ["odd#b"]), "b": (THIS, ["odd#a"])},
    {"a": DIRECT, "A": DIRECT, "a-b": DIRECT, "a_b": DIRECT, "a.b": DIRECT},
    {"a": DIRECT, "b": (THIS, ["odd"]), "c": (intersection(computed("a"), computed("b")), [])},
    *(
        {"p": (THIS, allowed), "a": (union(THIS, through("p", "a")), ["user"])}
        for allowed in (["odd:*"], ["odd#a"], ["user"])
    ),
    {"p": (THIS, ["odd", "user"]), "a": (union(THIS, through("p", "a")), ["user"])},
    {"p": (THIS, ["odd"]), "q": (computed("p"), []), "a": (union(THIS, through("q", "a")), ["user"])},
    {"p": (THIS, ["odd"]), "a": (through("p", "a"), [])},
    *(
        {"p": (THIS, ["odd"]), "a": (operator(THIS, through("p", "a")), ["user"])}
        for operator in (intersection, difference)
    ),
]
TYPES = [
    *(definition("odd", relations) for relations in RELATIONS),
    *({"type": name} for name in ("user", "User", "self", "this", "", "a b", "a:b", "a#b", "*", "t" * 254, "t" * 255)),
    {"type": "odd", "relations": {"a": THIS}},
    {"type": "odd", "relations": {}, "metadata": None},
    definition("odd", {"a": DIRECT}) | {"relations": {}},
    definition("odd", {"a": DIRECT, "b": (computed("a"), [])})
    | {"relations": {"a": THIS, "b": {"computed_userset": {"relation": "a"}}}},
    *(
        {"type": "odd", "metadata": {"module": "core", "source_info": {"file": file}}}
        for file in ("core.fga", "core.txt")
    ),
]
CONDITIONS = [
    *(
        condition("odd", text, "x")
        for text in ("x <", "x + 1", "y < 1", "x == 'a'", "x < 1.5", "", "nosuch(x)", "true")
    ),
    *(condition("odd", "x < 1" + " " * length, "x") for length in (507, 508)),
    condition("odd", "true", ""),
    condition("odd", "extra", "extra"),
    condition("odd", "name.lowerAscii() == 'a'", "name"),
    condition("odd", "ip.in_cidr('nosuch')", "ip"),
    condition("other", "x < 5"),
    *(
        condition("odd", "true", "") | {"parameters": {"p": type_of(kind)}}
        for kind in ("list", "map list int", "int int", "unspecified", "nosuch")
    ),
    *(condition("odd", "true", "") | {"parameters": {name: type_of("int")}} for name in ("a-b", "in", "a b")),
]


def variants(body: dict) -> list[dict]:
    types, conditions = body["type_definitions"], body.get("conditions", {})
    changes = [
        *({"type_definitions": [*types, extra]} for extra in TYPES),
        *({"conditions": conditions | {"odd": extra}} for extra in CONDITIONS),
        *({"schema_version": version} for version in ("", "1.0", "1.2", "2.0")),
        {"type_definitions": []},
        *(
            {"type_definitions": [*types, *({"type": f"t{n}"} for n in range(len(types), count))]}
            for count in (100, 101)
        ),
        *(
            {"conditions": conditions | {f"c{n}": condition(f"c{n}", "isOk") for n in range(len(conditions), count)}}
            for count in (25, 26)
        ),
    ]
    return [body | change for change in changes]
