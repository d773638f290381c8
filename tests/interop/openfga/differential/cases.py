"""The fixed calls of seed 0: limits, missing stores and models, and every fault of one call of each method."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from . import faults, odd_models
from .api import MUTATIONS, Call
from .conditions import EXPRESSIONS, PARAMETERS, condition
from .models import THIS, difference, document, through, union
from .models import computed as relation

Send = Callable[[Call], bool]


def key(text: str, **more: object) -> dict:
    userset, _, user = text.partition("@")
    return dict(zip(("object", "relation"), userset.split("#")), user=user, **more)


def write(*keys: dict, **options: str) -> Call:
    return Call("Write", {"writes": {"tuple_keys": list(keys), **options}})


def queries(text: str, contextual: list[dict] | None = None, **more: object) -> list[Call]:
    """Returns the calls of every method that evaluates this tuple key."""
    asked = key(text)
    kind, _, id = asked["object"].partition(":")
    item = more | ({"contextual_tuples": {"tuple_keys": contextual}} if contextual else {})
    objects = {"type": kind, "relation": asked["relation"], "user": asked["user"]} | item
    users = {"object": {"type": kind, "id": id}, "relation": asked["relation"], "user_filters": [{"type": "user"}]}
    return [
        Call("Check", {"tuple_key": asked} | item),
        Call("BatchCheck", {"checks": [{"tuple_key": asked, "correlation_id": "c1"} | item]}),
        Call("ListObjects", objects),
        Call("StreamedListObjects", objects),
        Call("ListUsers", users | more | ({"contextual_tuples": contextual} if contextual else {})),
    ]


GROUP = {"member": (THIS, ["user", "group#member"]), "open": (difference(THIS, relation("member")), ["user:*"])}
FOLDER = {
    "parent": (THIS, ["folder"]),
    "viewer": (union(THIS, through("parent", "viewer")), ["user", "user:*", "user with small", "group#member"]),
}
BODY = document({"user": {}, "group": GROUP, "folder": FOLDER}, condition("small", "x < 5"))
MODEL = Call("WriteAuthorizationModel", BODY, binds="<model1>")
ANN = key("folder:1#viewer@user:ann")
CAT = key("folder:1#viewer@user:cat", condition={"name": "small", "context": {"x": 1}})
OPTIONS = {"authorization_model_id": "<model1>", "consistency": "HIGHER_CONSISTENCY"}
PAGE = {"page_size": 2, "continuation_token": ""}
EXPAND = {"tuple_key": {"object": "folder:1", "relation": "viewer"}, "contextual_tuples": {"tuple_keys": [CAT]}}
ASSERTION = {"tuple_key": ANN, "expectation": True, "contextual_tuples": [CAT], "context": {"x": 1}}
EVERY_METHOD = [
    *(replace(call, body=call.body | OPTIONS) for call in queries("folder:1#viewer@user:ann", [CAT], context={"x": 1})),
    Call("Expand", EXPAND | OPTIONS),
    Call("Read", {"tuple_key": ANN, "consistency": "HIGHER_CONSISTENCY"} | PAGE),
    Call("ReadChanges", {"type": "folder", "start_time": "2020-01-01T00:00:00Z"} | PAGE),
    Call("ReadAuthorizationModels", PAGE),
    Call("ReadAuthorizationModel", id="<model1>"),
    Call("WriteAssertions", {"assertions": [ASSERTION]}, id="<model1>"),
    Call("ReadAssertions", id="<model1>"),
    Call("Write", write(CAT, on_duplicate="ignore").body | {"authorization_model_id": "<model1>"}),
    Call("Write", {"deletes": {"tuple_keys": [key("folder:2#viewer@user:ann")], "on_missing": "ignore"}}),
    Call("GetStore"),
    Call("ListStores", {"name": "differential"} | PAGE),
    Call("UpdateStore", {"name": "renamed"}),
]


def send_all(send: Send, *calls: Call) -> None:
    for call in calls:
        send(call)


def every_fault(call: Call) -> Callable[[Send], None]:
    def script(send: Send) -> None:
        send_all(send, MODEL, write(ANN), call, *faults.variants(call))
        if call.method in MUTATIONS:
            send_all(send, Call("Read"), Call("ReadAssertions", id="<model1>"))

    return script


def stores(send: Send) -> None:
    for index, name in enumerate(
        ["", "ab", "abc", "differential", "a b.c-d/e^f_g&h@i", "a:b", "Ünï", "n" * 64, "n" * 65]
    ):
        send(Call("CreateStore", {"name": name}, binds=f"<store{index}>"))
    send_all(send, *(Call("ListStores", query) for query in ({}, PAGE, {"name": "differential"}, {"name": "nosuch"})))
    send_all(send, *faults.variants(Call("DeleteStore")), Call("DeleteStore"), Call("DeleteStore"), Call("GetStore"))
    send_all(send, Call("ListStores"), Call("UnknownRoute"), Call("WrongVerb"))


def no_model(send: Send) -> None:
    for call in EVERY_METHOD:
        body = {name: value for name, value in call.body.items() if name != "authorization_model_id"}
        call = replace(call, body=body, id=call.id and faults.UNKNOWN_ID)
        send_all(send, call, replace(call, store_id=faults.UNKNOWN_ID))


def bodies(send: Send) -> None:
    send(MODEL)
    for method in ("Check", "Write", "Read", "StreamedListObjects", "WriteAuthorizationModel"):
        send_all(send, *(Call(method, text) for text in ("", "{", "{}", "[]", "null", '{"nosuch": 1}')))
    for more in ({"nosuch": 1}, {"trace": True}, {"store_id": faults.UNKNOWN_ID}, {"contextual_tuples": None}):
        send(Call("Check", {"tuple_key": ANN} | more))
    send_all(
        send, Call("Check", {"tupleKey": ANN}), Call("ReadChanges", {"nosuch": 1}), Call("ReadChanges", {"pageSize": 0})
    )


def odd_model(body: dict) -> Callable[[Send], None]:
    def script(send: Send) -> None:
        if send(replace(MODEL, body=body)):
            send(Call("ReadAuthorizationModel", id="<model1>"))
            if body["type_definitions"][-1]["type"] == "odd":
                send_all(send, write(key("odd:1#a@user:ann")), *queries("odd:1#a@user:ann"))

    return script


def writes(send: Send) -> None:
    send_all(send, MODEL, write(ANN, CAT), write(ANN), write(ANN, ANN, on_duplicate="ignore"))
    for changed in ({"name": "small"}, {"name": "small", "context": {}}, {"name": "small", "context": {"x": 2}}, None):
        send(write(CAT | {"condition": changed}, on_duplicate="ignore"))
    send(Call("Write", write(ANN).body | {"deletes": {"tuple_keys": [ANN]}}))
    send_all(send, write(key("group:1#member@group:1#member")), write(key("folder:1#parent@folder:1")))
    send_all(
        send,
        *queries("group:1#member@group:1#member"),
        *queries("group:1#member@user:ann", [key("group:1#member@group:1#member")]),
    )
    send_all(send, *queries("folder:1#viewer@user:ann", [ANN | {"condition": {"name": "small"}}], context={"x": 9}))
    send_all(send, Call("Write", {"deletes": {"tuple_keys": [CAT]}}), Call("Read"), Call("ReadChanges"))


def limits(send: Send) -> None:
    def members(count: int) -> list[dict]:
        return [key(f"group:g{count}#member@user:u{index}") for index in range(count)]

    send(MODEL)
    for count in (100, 101):
        send_all(send, *queries(f"group:g{count}#member@user:u1", members(count)), write(*members(count)))
        send(Call("WriteAssertions", {"assertions": [ASSERTION] * count}, id="<model1>"))
    send(Call("Write", write(*members(1)).body | {"deletes": {"tuple_keys": members(100)}}))
    for count in (20, 21):
        send(
            Call("WriteAssertions", {"assertions": [ASSERTION | {"contextual_tuples": members(count)}]}, id="<model1>")
        )
    for count in (50, 51):
        send(Call("BatchCheck", {"checks": [{"tuple_key": ANN, "correlation_id": f"c{n}"} for n in range(count)]}))
    for text in ("x" * 249, "x" * 250, "😀" * 249, "%" * 249):
        send_all(send, write(ANN | {"object": f"folder:{text}"}), *queries(f"folder:{text}#viewer@user:ann"))
    for text in ("x" * 507, "x" * 508, "é" * 253, "é" * 254, "%" * 507):
        send_all(send, write(ANN | {"user": f"user:{text}"}), *queries(f"folder:1#viewer@user:{text}"))
    send(write(CAT | {"condition": {"name": "small", "context": {"x": "0" * 33000}}}))
    send_all(send, *queries("folder:1#viewer@user:ann", context={"x": 1, "unused": "x" * 500_000}))
    send_all(send, Call("Read"), Call("ReadChanges"))


def depth(send: Send) -> None:
    send_all(send, MODEL, write(key("group:0#member@user:ann"), key("folder:0#viewer@user:ann")))
    send(write(*(key(f"group:{n + 1}#member@group:{n}#member") for n in range(60))))
    send(write(*(key(f"folder:{n + 1}#parent@folder:{n}") for n in range(60))))
    for steps in (20, 23, 24, 25, 26, 60):
        send_all(send, *queries(f"group:{steps}#member@user:ann"), *queries(f"folder:{steps}#viewer@user:ann"))


def detours(seed: int) -> Callable[[Send], None]:
    """Long chains and rings beside short paths. OpenFGA needs exponential time for them in most random models."""

    def script(send: Send) -> None:
        random = Random(seed)
        send(MODEL)
        for kind, link, suffix in (("folder", "parent", ""), ("group", "member", "#member")):
            length = random.randint(20, 30)
            links = {(n, n + 1) for n in range(length)} | {(random.randrange(length), random.randrange(length))}
            links |= {(length, 0)} if random.random() < 0.5 else set()
            send(write(*(key(f"{kind}:{a}#{link}@{kind}:{b}{suffix}") for a, b in sorted(links) if a != b)))
        for user in ("ann", "bob"):
            send(write(key(f"group:{random.randrange(30)}#member@user:{user}")))
            send(write(key(f"folder:{random.randrange(30)}#viewer@user:{user}")))
        send(write(key(f"folder:{random.randrange(30)}#viewer@group:{random.randrange(30)}#member")))
        for user in ("ann", "bob", "cat"):
            start = random.randrange(8)
            for userset in (f"folder:{start}#viewer", f"group:{start}#member"):
                send_all(send, *queries(f"{userset}@user:{user}"))

    return script


def long_lists(send: Send) -> None:
    send(MODEL)
    for start in range(0, 1050, 50):
        pairs = [(f"group:{n}#member@user:ann", f"folder:1#viewer@user:{n}") for n in range(start, start + 50)]
        send(write(*(key(text) for pair in pairs for text in pair)))
    send_all(send, *queries("group:1#member@user:ann"), *queries("folder:1#viewer@user:1"))


def every_value(expression: str) -> Callable[[Send], None]:
    def script(send: Send) -> None:
        send(replace(MODEL, body=BODY | {"conditions": {"small": condition("small", expression)}}))
        send(write(ANN | {"condition": {"name": "small"}}))
        usual = {name: PARAMETERS[name][1][1] for name in EXPRESSIONS[expression].split()}
        for name in usual:
            send(
                Call("Check", {"tuple_key": ANN, "context": {other: usual[other] for other in usual if other != name}})
            )
            for index, value in enumerate(PARAMETERS[name][1] + PARAMETERS[name][2]):
                send(Call("Check", {"tuple_key": ANN, "context": usual | {name: value}}))
                send(
                    write(
                        key(
                            f"folder:{name}{index}#viewer@user:bob",
                            condition={"name": "small", "context": {name: value}},
                        )
                    )
                )
        send(Call("Read"))

    return script


# Each script starts with a new store.
SCRIPTS = [stores, no_model, bodies, writes, limits, depth, long_lists, *map(detours, range(6))]
SCRIPTS += [*map(every_fault, EVERY_METHOD), *map(odd_model, odd_models.variants(BODY)), *map(every_value, EXPRESSIONS)]
