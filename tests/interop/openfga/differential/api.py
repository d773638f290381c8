"""Calls of OpenFGA's HTTP API, and their answers in a form that can be compared.

Each server chooses its own ids. Calls and answers therefore have placeholders such as `<store>` and `<model1>`.
"""

import http.client
import itertools
import json
import re
import select
import time
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode

STORE = "/stores/{store_id}"
ROUTES = {
    "CreateStore": ("POST", "/stores"),
    "ListStores": ("GET", "/stores"),
    "GetStore": ("GET", STORE),
    "UpdateStore": ("PATCH", STORE),
    "DeleteStore": ("DELETE", STORE),
    "WriteAuthorizationModel": ("POST", STORE + "/authorization-models"),
    "ReadAuthorizationModels": ("GET", STORE + "/authorization-models"),
    "ReadAuthorizationModel": ("GET", STORE + "/authorization-models/{id}"),
    "Write": ("POST", STORE + "/write"),
    "Read": ("POST", STORE + "/read"),
    "ReadChanges": ("GET", STORE + "/changes"),
    "Check": ("POST", STORE + "/check"),
    "BatchCheck": ("POST", STORE + "/batch-check"),
    "Expand": ("POST", STORE + "/expand"),
    "ListObjects": ("POST", STORE + "/list-objects"),
    "StreamedListObjects": ("POST", STORE + "/streamed-list-objects"),
    "ListUsers": ("POST", STORE + "/list-users"),
    "WriteAssertions": ("PUT", STORE + "/assertions/{id}"),
    "ReadAssertions": ("GET", STORE + "/assertions/{id}"),
    "UnknownRoute": ("POST", STORE + "/nosuch"),
    "WrongVerb": ("GET", STORE + "/check"),
}
MUTATIONS = {"CreateStore", "UpdateStore", "DeleteStore", "WriteAuthorizationModel", "Write", "WriteAssertions"}
PAGED = {
    "ListStores": "stores",
    "ReadAuthorizationModels": "authorization_models",
    "Read": "tuples",
    "ReadChanges": "changes",
}
# Lists whose order the API leaves open.
UNORDERED = {"stores", "tuples", "objects", "users", "computed", "lines"}
TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.(\d{3}){1,3})?Z")
TOKEN = re.compile(r"[A-Za-z0-9_-]+={0,2}")
ULID = re.compile(r"[0-7][0-9A-HJKMNP-TV-Z]{25}")
STREAM_ERROR_STATUS = 400
PAGES_MAX = 1000
TIMEOUT_S = 60


@dataclass(frozen=True)
class Call:
    method: str
    # The query parameters of a GET. A string is sent as it is.
    body: Any = field(default_factory=dict)
    store_id: str = "<store>"
    id: str = ""
    # The placeholder for the id that the call creates.
    binds: str = "<created>"

    def __str__(self) -> str:
        verb, path = ROUTES[self.method]
        body = self.body if isinstance(self.body, str) else dumps(self.body)
        return f"{verb} {path.format(store_id=self.store_id, id=self.id)} {body}"


@dataclass
class Answer:
    status: int
    body: Any
    # The header `Openfga-Authorization-Model-Id`.
    model: str | None = None
    # The texts of its errors, which are not compared.
    messages: list[str] = field(default_factory=list, compare=False)
    elapsed_s: float = field(default=0, compare=False)

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300

    def __str__(self) -> str:
        return f"{self.status} {dumps(self.body)}" + "".join(f" ({text})" for text in self.messages[:1])


class Client:
    """Sends each request to the next node of one server."""

    def __init__(self, addresses: list[str]) -> None:
        self.nodes = itertools.cycle([http.client.HTTPConnection(address, timeout=TIMEOUT_S) for address in addresses])
        self.ids: dict[str, str] = {}
        self.stores: list[str] = []

    def send(self, call: Call) -> Answer:
        """Returns the answer. That of a paged method has the items of all pages."""
        started = time.monotonic()
        answer = self.request(call, call.body)
        if call.method in PAGED and answer.ok and isinstance(call.body, dict) and PAGED[call.method] in answer.body:
            answer = self.remaining_pages(call, answer)
        answer.body = normalize(answer.body, "", answer.messages)
        answer.elapsed_s = time.monotonic() - started
        return answer

    def replay(self, history: list[Call]) -> bool:
        """Deletes the stores that this client created, and sends the calls. Returns whether all succeeded."""
        while self.stores:
            self.send(Call("DeleteStore", store_id=self.stores.pop()))
        self.ids.clear()
        return all(self.send(call).ok for call in history)

    def remaining_pages(self, call: Call, first: Answer) -> Answer:
        key, page = PAGED[call.method], first.body
        items, sizes = list(page[key]), [len(page[key])]
        # The token of `ReadChanges` never ends, so an empty page does.
        while page.get("continuation_token") and (page[key] or key != "changes") and len(sizes) < PAGES_MAX:
            answer = self.request(call, call.body | {"continuation_token": page["continuation_token"]})
            if not answer.ok:
                return answer
            page = answer.body
            items += page[key]
            sizes.append(len(page[key]))
        return Answer(first.status, page | {key: items, "page_sizes": sizes}, first.model)

    def request(self, call: Call, body: Any) -> Answer:
        verb, path = ROUTES[call.method]
        text = body if isinstance(body, str) else dumps(body)
        text = re.sub(r"<\w+>", lambda found: self.ids.get(found[0], found[0]), text)
        path = path.format(
            **{name: quote(self.ids.get(id, id)) for name, id in (("store_id", call.store_id), ("id", call.id))}
        )
        if verb in ("GET", "DELETE"):
            path, text = path + (f"?{urlencode(json.loads(text))}" if body else ""), None
        node = next(self.nodes)
        try:
            response = exchange(node, verb, path, text)
            text = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            node.close()
            return Answer(0, {"code": "no response"}, messages=[repr(error)])
        if response.status == 201:
            self.bind(call, json.loads(text))
        names = {id: name for name, id in self.ids.items()}
        text = ULID.sub(lambda found: names.get(found[0], found[0]), text)
        model = response.getheader("Openfga-Authorization-Model-Id")
        answer = parse(call, response.status, text)
        answer.model = names.get(model, model) if answer.ok else None
        return answer

    def bind(self, call: Call, created: dict) -> None:
        self.ids[call.binds] = created.get("id") or created["authorization_model_id"]
        if call.method == "CreateStore":
            self.stores.append(created["id"])


def exchange(node: http.client.HTTPConnection, verb: str, path: str, text: str | None) -> http.client.HTTPResponse:
    # A connection that is readable between calls was closed by the server.
    if node.sock and select.select([node.sock], [], [], 0)[0]:
        node.close()
    node.request(verb, path, text and text.encode(), {"Content-Type": "application/json"})
    return node.getresponse()


def parse(call: Call, status: int, text: str) -> Answer:
    try:
        if call.method != "StreamedListObjects":
            return Answer(status, json.loads(text) if text else None)
        lines = [json.loads(line) for line in text.split("\n") if line]
    except ValueError:
        return Answer(status, {"not JSON": text})
    if lines and "result" not in lines[-1]:
        # The results before an error depend on timing, and the status is 200 if there are any.
        return Answer(STREAM_ERROR_STATUS if len(lines) > 1 else status, lines[-1])
    return Answer(status, {"lines": lines})


def normalize(value: Any, key: str, messages: list[str]) -> Any:
    """Sorts unordered lists, and replaces well-formed times and tokens. The texts of errors move to `messages`."""
    if key == "context":
        return value
    if isinstance(value, dict):
        return {name: normalize(item, name, messages) for name, item in sorted(value.items())}
    if isinstance(value, list):
        items = [normalize(item, "", messages) for item in value]
        if key == "changes":
            # One write changes its tuples in any order. The sort is stable, so each tuple's changes keep theirs.
            return sorted(items, key=lambda change: key_of(change.get("tuple_key", {})))
        return sorted(items, key=dumps) if key in UNORDERED else items
    if isinstance(value, str):
        if key == "message":
            messages.append(value)
            return "<text>"
        if key in ("timestamp", "created_at", "updated_at") and TIMESTAMP.fullmatch(value):
            return "<time>"
        if key == "continuation_token" and TOKEN.fullmatch(value):
            return "<token>"
    return value


def key_of(tuple_key: dict) -> str:
    return f"{tuple_key.get('object')}#{tuple_key.get('relation')}@{tuple_key.get('user')}"


def dumps(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
