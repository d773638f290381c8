"""Prints an example of a difference, with its models in OpenFGA's modelling language."""

from .api import Call, dumps, key_of
from .compare import Difference

LINE_CHARACTERS_MAX = 1200


def show(difference: Difference) -> None:
    lines = [line for call in difference.history for line in step(call)]
    lines += [str(difference.call), f"OpenFGA: {difference.theirs}", f"tested:  {difference.ours}"]
    if difference.theirs.ok and difference.ours.ok and difference.theirs.model != difference.ours.model:
        lines.append(f"model in the header: {difference.theirs.model}, and {difference.ours.model} when tested")
    for line in lines:
        print("    " + line[:LINE_CHARACTERS_MAX] + "…" * (len(line) > LINE_CHARACTERS_MAX))


def step(call: Call) -> list[str]:
    if call.method == "WriteAuthorizationModel":
        try:
            return [f"model {call.binds}", *model(call.body)]
        except (KeyError, TypeError, ValueError):
            # OpenFGA accepts some models that its language cannot express.
            return [str(call)]
    if call.method == "Write":
        keys = [(verb, key) for verb in ("deletes", "writes") for key in call.body.get(verb, {}).get("tuple_keys", ())]
        words = [
            f"{verb[:-1]} {key_of(key)}" + (f" with {dumps(key['condition'])}" if "condition" in key else "")
            for verb, key in keys
        ]
        return words if len(words) <= 10 else ["; ".join(words)]
    return [] if call.binds == "<store>" else [str(call)]


def model(body: dict) -> list[str]:
    lines = []
    for definition in body["type_definitions"]:
        lines.append(f"  type {definition['type']}")
        for name, tree in definition.get("relations", {}).items():
            allowed = definition["metadata"]["relations"].get(name, {}).get("directly_related_user_types", ())
            lines.append(f"    define {name}: {rewrite(tree, ', '.join(map(reference, allowed)))}")
    for name, condition in body.get("conditions", {}).items():
        parameters = ", ".join(f"{key}: {type_name(kind)}" for key, kind in condition["parameters"].items())
        lines.append(f"  condition {name}({parameters}) {{ {condition['expression']} }}")
    return lines


def rewrite(tree: dict, direct: str) -> str:
    ((kind, node),) = tree.items()
    match kind:
        case "this":
            return f"[{direct}]"
        case "computedUserset":
            return node["relation"]
        case "tupleToUserset":
            return f"{node['computedUserset']['relation']} from {node['tupleset']['relation']}"
        case "difference":
            return f"({rewrite(node['base'], direct)} but not {rewrite(node['subtract'], direct)})"
    operator = " or " if kind == "union" else " and "
    return f"({operator.join(rewrite(child, direct) for child in node['child'])})"


def reference(allowed: dict) -> str:
    suffix = ":*" if "wildcard" in allowed else f"#{allowed['relation']}" if "relation" in allowed else ""
    return allowed["type"] + suffix + (f" with {allowed['condition']}" if "condition" in allowed else "")


def type_name(kind: dict) -> str:
    generics = "".join(f"<{type_name(inner)}>" for inner in kind.get("generic_types", ()))
    return kind["type_name"].removeprefix("TYPE_NAME_").lower() + generics
