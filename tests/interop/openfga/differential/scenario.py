"""The calls of one seed: a few models in one store, each followed by random writes and queries."""

from collections.abc import Callable
from random import Random

from . import faults, odd_models
from .api import Call, key_of
from .conditions import context
from .models import Model

MODELS_MAX, ATTEMPTS_MAX, CALLS_PER_MODEL = 3, 10, 100
ODD_IDS = [
    "Ünï",
    "日本",
    "😀",
    "a%2Fb",
    "a/b",
    "%",
    "auth0|1",
    "a@b.c",
    "A",
    "a*",
    "a=b+c",
    "a\\b",
    '"',
    "-",
    "a,b",
    "é" * 100,
]


class Scenario:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.ids = ["1", "a", *self.random.sample(ODD_IDS, self.random.randint(1, 2))]
        self.models: dict[str, Model] = {}
        self.stored: dict[str, dict] = {}
        # The model of the call that is being built.
        self.model_id, self.model = "", Model(self.random)

    def run(self, send: Callable[[Call], bool]) -> None:
        random = self.random
        weights = {self.check: 30, self.batch_check: 5, self.list_objects: 18, self.list_users: 16, self.expand: 5}
        weights |= {self.write: 12, self.read: 6, self.read_changes: 2, self.assertions: 3, self.read_metadata: 3}
        for _ in range(random.randint(1, MODELS_MAX)):
            if not self.add_model(send):
                continue
            builders = [self.write] * 6 + random.choices(list(weights), list(weights.values()), k=CALLS_PER_MODEL)
            for build in builders:
                self.model_id = random.choice(list(self.models)) if self.chance(0.3) else list(self.models)[-1]
                self.model = self.models[self.model_id]
                call = build()
                if self.chance(0.12):
                    send(faults.inject(random, call))
                elif send(call) and call.method == "Write":
                    self.record(call.body)
        send(Call("WriteAuthorizationModel", random.choice(odd_models.variants(self.model.body()))))
        send(Call("Read"))
        send(Call("DeleteStore"))
        send(Call("GetStore"))

    def add_model(self, send: Callable[[Call], bool]) -> bool:
        name = f"<model{len(self.models) + 1}>"
        for _ in range(ATTEMPTS_MAX):
            model = Model(self.random, list(self.models.values())[-1] if self.models else None)
            if send(Call("WriteAuthorizationModel", model.body(), binds=name)):
                self.models[name] = model
                return True
        return False

    def record(self, body: dict) -> None:
        for key in body.get("deletes", {}).get("tuple_keys", ()):
            self.stored.pop(key_of(key), None)
        self.stored |= {key_of(key): key for key in body.get("writes", {}).get("tuple_keys", ())}

    def write(self) -> Call:
        keys = {key_of(key): key for key in self.tuples(self.random.randint(1, 10))}
        repeats = self.chance(0.25)
        body = {"writes": {"tuple_keys": [key for name, key in keys.items() if repeats or name not in self.stored]}}
        if repeats:
            body["writes"]["tuple_keys"] += [key for key in self.some_stored(1) if key_of(key) not in keys]
            body["writes"] |= self.maybe(0.8, on_duplicate=self.random.choice(["ignore", "ignore", "error"]))
        if self.chance(0.3):
            deleted = self.some_stored(2) + self.tuples(self.chance(0.3))
            deletes = {"tuple_keys": [without_condition(key) for key in deleted]}
            deletes |= self.maybe(0.4, on_missing=self.random.choice(["ignore", "ignore", "error"]))
            body = (body if self.chance(0.5) else {}) | {"deletes": deletes}
        return Call("Write", body | self.pin())

    def check(self) -> Call:
        return Call("Check", self.item() | self.options())

    def batch_check(self) -> Call:
        checks = [self.item() | {"correlation_id": f"c{index}"} for index in range(self.random.randint(1, 4))]
        return Call("BatchCheck", {"checks": checks} | self.options())

    def list_objects(self) -> Call:
        item = self.item()
        key = item.pop("tuple_key")
        body = {"type": key["object"].partition(":")[0], "relation": key["relation"], "user": key["user"]}
        return Call("StreamedListObjects" if self.chance(0.3) else "ListObjects", body | item | self.options())

    def list_users(self) -> Call:
        item = self.item()
        key = item.pop("tuple_key")
        (kind, id), relation = key["object"].split(":"), key["user"].partition("#")[2]
        user_filter = {"type": key["user"].partition(":")[0]} | ({"relation": relation} if relation else {})
        if "contextual_tuples" in item:
            item["contextual_tuples"] = item["contextual_tuples"]["tuple_keys"]
        body = {"object": {"type": kind, "id": id}, "relation": key["relation"], "user_filters": [user_filter]}
        return Call("ListUsers", body | item | self.options())

    def expand(self) -> Call:
        item = self.item()
        del item["tuple_key"]["user"]
        item.pop("context", None)
        return Call("Expand", item | self.options())

    def read(self) -> Call:
        key = without_condition((self.some_stored(1) or self.tuples(1))[0])
        for field in ("object", "user"):
            key |= self.maybe(0.3, **{field: key[field].partition(":")[0] + ":"})
        key = {name: value for name, value in key.items() if self.chance(0.9 if name == "object" else 0.6)}
        return Call("Read", self.maybe(0.8, tuple_key=key) | self.page())

    def read_changes(self) -> Call:
        filters = self.maybe(0.5, type=self.random.choice(list(self.model.names)))
        return Call("ReadChanges", filters | self.maybe(0.2, start_time="2020-01-01T00:00:00Z") | self.page())

    def assertions(self) -> Call:
        if self.chance(0.5):
            return Call("ReadAssertions", id=self.model_id)
        items = [self.item() | {"expectation": self.chance(0.5)} for _ in range(self.random.randint(0, 3))]
        for item in items:
            if "contextual_tuples" in item:
                item["contextual_tuples"] = item["contextual_tuples"]["tuple_keys"]
        return Call("WriteAssertions", {"assertions": items}, id=self.model_id)

    def read_metadata(self) -> Call:
        models = [Call("ReadAuthorizationModel", id=self.model_id), Call("ReadAuthorizationModels", self.page())]
        return self.random.choice([*models, Call("GetStore"), Call("ListStores", self.page())])

    def item(self) -> dict:
        """Returns the tuple key, the context and the contextual tuples of a check."""
        random, model = self.random, self.model
        kind, other = random.choices(model.resource_types(), k=2)
        user = random.choice(model.user_types())
        users = [
            self.object(user),
            f"{user}:*",
            f"{self.object(other)}#{random.choice(model.names[other])}",
            self.object(other),
        ]
        relation = "parent" if self.chance(0.03) else random.choice(model.names[kind][1:])
        key = {"object": self.object(kind), "relation": relation, "user": random.choices(users, [15, 1, 3, 1])[0]}
        item = {"tuple_key": key}
        if model.expressions and self.chance(0.95):
            item["context"] = context(random, model.parameters(), odd=self.chance(0.15))
        contextual = self.tuples(random.randint(1, 4))
        # The same keys again, with other values for their conditions.
        for repeated in self.some_stored(3) * self.chance(0.5) + contextual[:1] * self.chance(0.1):
            if "condition" in repeated and repeated["condition"]["name"] in model.expressions:
                name = repeated["condition"]["name"]
                values = context(random, model.parameters(name), odd=False)
                contextual.append(repeated | {"condition": {"name": name, "context": values}})
        return item | self.maybe(0.3, contextual_tuples={"tuple_keys": contextual})

    def tuples(self, count: int) -> list[dict]:
        """Returns tuples that the model allows, apart from a few that only another model does."""
        return [
            self.tuple(self.random.choice(list(self.models.values())) if self.chance(0.03) else self.model)
            for _ in range(count)
        ]

    def tuple(self, model: Model) -> dict:
        direct = [
            (kind, name, one)
            for kind, relations in model.types.items()
            for name in relations
            for one in relations[name][1]
        ]
        kind, relation, allowed = self.random.choice(direct)
        subject, _, condition = allowed.partition(" with ")
        user_type, separator, user_relation = subject.partition("#")
        id, user_id = self.random.choices(self.ids, k=2)
        # Most links follow the order of the ids, because OpenFGA cannot evaluate data with many cycles in time.
        if model.names.get(user_type) and self.chance(0.85):
            id, user_id = sorted(self.random.sample(self.ids, 2))
        user = subject if subject.endswith(":*") else f"{user_type}:{user_id}{separator}{user_relation}"
        key = {"object": f"{kind}:{id}", "relation": relation, "user": user}
        if condition:
            names = [name for name in model.parameters(condition) if self.chance(0.6)]
            key["condition"] = {"name": condition} | self.maybe(
                0.6, context=context(self.random, names, self.chance(0.08))
            )
        return key

    def some_stored(self, count: int) -> list[dict]:
        return self.random.sample(list(self.stored.values()), min(count, len(self.stored)))

    def object(self, kind: str) -> str:
        return f"{kind}:{self.random.choice(self.ids)}"

    def options(self) -> dict:
        return self.pin() | self.maybe(0.2, consistency=self.random.choice(["HIGHER_CONSISTENCY", "MINIMIZE_LATENCY"]))

    def pin(self) -> dict:
        return self.maybe(0.3 if self.model_id == list(self.models)[-1] else 1, authorization_model_id=self.model_id)

    def page(self) -> dict:
        return self.maybe(0.6, page_size=self.random.choice([1, 2, 7, 100])) | self.maybe(0.3, continuation_token="")

    def maybe(self, probability: float, **fields: object) -> dict:
        return fields if self.chance(probability) else {}

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability


def without_condition(key: dict) -> dict:
    return {name: value for name, value in key.items() if name != "condition"}
