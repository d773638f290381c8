"""Conditions, and values for their parameters."""

from random import Random

# The type of each parameter, values of that type, and values that need a conversion or have another type.
PARAMETERS = {
    "x": ("int", [0, 1, 7, 100, -3], ["7", 1.5, "1e2", "seven", True, None, 2**53, 1e19]),
    "y": ("int", [0, 49, 50], ["-1", [], "9223372036854775807"]),
    "size": ("uint", [0, 5, 20], [-1, "5", 0.5, "18446744073709551615"]),
    "ratio": ("double", [0.25, 0.75, 1], ["0.5", "0.1", False, "NaN"]),
    "isOk": ("bool", [True, False], ["true", 1, None]),
    "name": ("string", ["ann", "", "Ünï", "admin-1"], [1, None, ["ann"]]),
    "ttl": ("duration", ["10s", "1h30m", "0s"], ["1.5h", "-5m", "1d", 10, "0", "300ms"]),
    "now": (
        "timestamp",
        ["2023-01-01T00:00:00Z", "2025-06-01T12:00:00.5Z"],
        ["2024-01-01T01:00:00+02:00", "2024-01-01", 0],
    ),
    "ip": ("ipaddress", ["10.1.2.3", "192.168.0.1", "2001:db8::1"], ["10.0.0.0/8", "::ffff:10.0.0.1", "fe80::1%eth0", "host", 1]),
    "tags": ("list string", [[], ["ann"], ["a", "b", "admin-1"]], [[1], "ann", {}, [None]]),
    "limits": ("map int", [{"a": 1}, {"a": 9, "b": 2}], [{}, {"a": "1"}, {"a": 1.5}, []]),
    "extra": ("any", ["ann", 1, True], [None, {"a": 1}, [1]]),
}
# Each expression with its parameters.
EXPRESSIONS = {
    "x < 5": "x",
    "x < 100 || y < 50": "x y",
    "x > 0 && y > 0": "x y",
    "x == 1": "x name",
    "100 / x > 10": "x",
    "size <= 10u": "size",
    "ratio >= 0.5": "ratio",
    "double(x) * ratio < 2.0": "x ratio",
    "isOk": "isOk",
    "isOk ? x < 5 : name != ''": "isOk x name",
    "name == 'ann'": "name",
    "name.startsWith('a') || name.matches('^.n')": "name",
    "ttl > duration('1m')": "ttl",
    "now + ttl < timestamp('2024-01-01T00:00:00Z')": "now ttl",
    "now.getFullYear() > 2023": "now",
    "ip.in_cidr('10.0.0.0/8')": "ip",
    "ip.in_cidr('::ffff:10.0.0.0/104')": "ip",
    "string(now).endsWith('Z')": "now",
    "now.getHours('+02:00') > 2": "now",
    "string(ttl) == '10s' || ttl.getMinutes() > 60": "ttl",
    "string(x) + string(ratio) != '10.25'": "x ratio",
    "name.size() > 3 || name.contains('n')": "name",
    "tags.map(tag, tag + '!').all(tag, tag.size() < 5)": "tags",
    "ip != ipaddress('192.168.0.1')": "ip",
    "name in tags": "name tags",
    "tags.exists(tag, tag.size() > 2)": "tags",
    "limits['a'] < 5": "limits",
    "'b' in limits && limits.b > x": "limits x",
    "extra == 'ann'": "extra",
}


def condition(name: str, expression: str, parameters: str | None = None) -> dict:
    names = (EXPRESSIONS[expression] if parameters is None else parameters).split()
    return {"name": name, "expression": expression, "parameters": {one: type_of(PARAMETERS[one][0]) for one in names}}


def type_of(words: str) -> dict:
    outer, _, inner = words.partition(" ")
    return {"type_name": f"TYPE_NAME_{outer.upper()}"} | ({"generic_types": [type_of(inner)]} if inner else {})


def context(random: Random, names: list[str], odd: bool) -> dict:
    """Returns a value for each name. An odd context lacks one, has an unusual one, or has one too many."""
    values = {name: random.choice(PARAMETERS[name][1]) for name in names}
    if odd and names:
        name = random.choice(names)
        match random.randrange(5):
            case 0 | 1:
                del values[name]
            case 2 | 3:
                values[name] = random.choice(PARAMETERS[name][2])
            case _:
                values["undeclared"] = 1
    return values
