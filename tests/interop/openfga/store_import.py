"""Copies stores from a real OpenFGA with `portcullis openfga import`, and compares both sides over HTTP."""

import http.client
import itertools
import json
import random
import secrets
import signal
import ssl
import subprocess
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from local import TIMEOUT_S, environment, until
from servers import Server, Setup, unused_ports

TUPLES_PER_WRITE = 100
LARGE_STORE_TUPLES = 20_000
UNKNOWN_STORE = "01J00000000000000000000000"
ODD_IDS = ["a%2Fb", "100%", "é名", "a|b@c.d", "a/b\\c", '"q"', "**", "[x]", "A", "a", "x" * 200]


@dataclass
class Store:
    server: Server
    id: str = ""

    def call(self, verb: str, path: str, body: Any = None) -> tuple[int, Any]:
        server = self.server
        if server.ca_file:
            trust = ssl.create_default_context(cafile=server.ca_file)
            connection = http.client.HTTPSConnection(server.http[0], timeout=TIMEOUT_S, context=trust)
        else:
            connection = http.client.HTTPConnection(server.http[0], timeout=TIMEOUT_S)
        headers = {"Authorization": f"Bearer {server.key}"} if server.key else {}
        with closing(connection):
            target = f"/stores/{self.id}".rstrip("/") + path
            connection.request(verb, target, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read() or "null")

    def must(self, verb: str, path: str, body: Any = None) -> Any:
        status, answer = self.call(verb, path, body)
        assert status < 300, f"{verb} {path}: {status} {answer}"
        return answer

    def add_model(self, viewers: list[dict], banned: bool = False) -> str:
        return self.must("POST", "/authorization-models", model(viewers, banned))["authorization_model_id"]

    def write(self, *keys: dict, kind: str = "writes") -> None:
        for first in range(0, len(keys), TUPLES_PER_WRITE):
            self.must("POST", "/write", {kind: {"tuple_keys": keys[first : first + TUPLES_PER_WRITE]}})

    def delete(self, *keys: dict) -> None:
        self.write(*keys, kind="deletes")

    def pages(self, verb: str, path: str, field: str) -> list:
        items, query = [], {"page_size": 100}
        while True:
            page = self.must(verb, path, query) if verb == "POST" else self.must(verb, f"{path}?{urlencode(query)}")
            items += page[field]
            if not page["continuation_token"]:
                return items
            query["continuation_token"] = page["continuation_token"]

    def content(self) -> dict[str, Any]:
        """Returns everything that an import keeps."""
        models = self.pages("GET", "/authorization-models", "authorization_models")
        return {
            "name": self.must("GET", "")["name"],
            "models": models,
            "assertions": [self.must("GET", f"/assertions/{one['id']}") for one in models],
            "tuples": {json.dumps(one["key"], sort_keys=True) for one in self.pages("POST", "/read", "tuples")},
        }

    def check(self, question: dict, model_id: str = "", **context: Any) -> bool | str:
        body = {"tuple_key": question, "authorization_model_id": model_id, "context": context}
        answer = self.call("POST", "/check", body)[1]
        return answer.get("allowed", answer.get("code"))


def new_store(server: Server, name: str) -> Store:
    return Store(server, Store(server).must("POST", "", {"name": name})["id"])


def key(target: str, relation: str, user: str, **context: Any) -> dict:
    condition = {"condition": {"name": "below", "context": context}} if context else {}
    return {"object": target, "relation": relation, "user": user} | condition


USER, EVERYONE = {"type": "user"}, {"type": "user", "wildcard": {}}
MEMBERS, CONDITIONAL = {"type": "team-A", "relation": "member"}, {"type": "user", "condition": "below"}


def model(viewers: list[dict], banned: bool) -> dict:
    """Returns a model in which `canView` is `viewer`, optionally without `banned`."""

    def definition(name: str, direct: dict[str, list[dict]], **computed: dict) -> dict:
        metadata = {relation: {"directly_related_user_types": types} for relation, types in direct.items()}
        relations = {relation: {"this": {}} for relation in direct} | computed
        return {"type": name, "relations": relations, "metadata": {"relations": metadata}}

    direct, can_view = {"viewer": viewers}, {"computedUserset": {"relation": "viewer"}}
    if banned:
        direct["banned"] = [USER]
        can_view = {"difference": {"base": can_view, "subtract": {"computedUserset": {"relation": "banned"}}}}
    parameters = {name: {"type_name": "TYPE_NAME_INT"} for name in ("x", "limit")}
    return {
        "schema_version": "1.1",
        "type_definitions": [
            USER,
            definition("team-A", {"member": [USER]}),
            definition("doc", direct, canView=can_view),
        ],
        "conditions": {"below": {"name": "below", "expression": "x < limit", "parameters": parameters}},
    }


class Importer:
    """Runs imports into one secured cluster."""

    def __init__(self, setup: Setup, stack: ExitStack) -> None:
        self.setup, self.stack = setup, stack
        self.target, self.source = setup.server_under_test(stack, secure=True), setup.openfga(stack)

    def start(self, url: str, *flags: object) -> subprocess.Popen:
        words = [
            self.setup.binary,
            "--timeout=60s",
            "-o",
            "json",
            "openfga",
            "import",
            f"--from={url}",
            *map(str, flags),
        ]
        variables = environment(**self.target.dev.variables)
        process = subprocess.Popen(words, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def start_copy(self, store: Store, *flags: str) -> subprocess.Popen:
        return self.start(f"http://{store.server.http[0]}", f"--store={store.id}", *flags)

    def copy(self, store: Store, *flags: str) -> dict[str, int]:
        """Imports a store, asserts that both sides are equal, and returns the printed counts."""
        counts, _ = finish(self.start_copy(store, *flags))
        self.assert_equal(store)
        return counts

    def copy_of(self, store: Store) -> Store:
        return Store(self.target, store.id)

    def assert_equal(self, store: Store) -> None:
        there, here = store.content(), self.copy_of(store).content()
        different = sorted(there.pop("tuples") ^ here.pop("tuples"))
        assert not different, f"{len(different)} tuples are on one side only, such as {different[:4]}"
        for part, original in there.items():
            assert original == here[part], f"different {part}:\n{original} at the source, and\n{here[part]} here"


def finish(process: subprocess.Popen, status: int = 0) -> tuple[dict[str, int], str]:
    """Returns the counts that an import printed, and its standard error."""
    output, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == status, f"status {process.returncode}: {output}{errors}"
    printed = json.loads(output or "{}")
    return {name: int(count) for name, count in printed.items() if name != "store"}, errors


def assert_refused(process: subprocess.Popen, *says: str) -> str:
    counts, errors = finish(process, status=2)
    assert not counts and all(part in errors for part in says), f"expected {says}: {errors}"
    return errors


def models_tuples_and_assertions(importer: Importer) -> None:
    store = new_store(importer.source, "three models")
    first = store.add_model([USER, EVERYONE, MEMBERS], banned=True)
    store.write(key("doc:a", "viewer", "team-A:eng#member"), key("team-A:eng", "member", "user:bob"))
    store.write(key("doc:open", "viewer", "user:*"), key("doc:open", "banned", "user:eve"))
    assertion = {"tuple_key": key("doc:a", "canView", "user:bob"), "expectation": True}
    contextual = {"contextual_tuples": [key("doc:a", "viewer", "user:zoe")], "context": {"x": 1}}
    store.must("PUT", f"/assertions/{first}", {"assertions": [assertion, assertion | contextual]})
    second = store.add_model([CONDITIONAL])
    store.write(key("doc:a", "viewer", "user:cat", limit=5), key("doc:a", "viewer", "user:dan", limit="7", x=1))
    store.write(key("doc:a", "viewer", "user:fay") | {"condition": {"name": "below"}})
    third = store.add_model([USER])
    store.must("PUT", f"/assertions/{third}", {"assertions": [assertion | {"expectation": False}]})
    odd = [key(f"doc:{name}", "viewer", f"user:{name}") for name in ODD_IDS]
    store.write(*odd)

    counts = importer.copy(store, "--compare=20")
    assert counts == {"models": 3, "tuples": 7 + len(odd), "changes": 0, "compared": 20, "different": 0}, counts
    users = ["bob", "cat", "dan", "eve", "fay"]
    questions = [key(f"doc:{name}", "canView", f"user:{user}") for name in ("a", "open") for user in users] + odd
    answers = set()
    for question, model_id, context in itertools.product(questions, (first, second, third, ""), ({}, {"x": 1})):
        there, here = (side.check(question, model_id, **context) for side in (store, importer.copy_of(store)))
        assert there == here, f"{question} with {context} under `{model_id}`: {there} at the source, {here} here"
        answers.add(here)
    assert answers == {True, False, "validation_error"}, answers


def an_empty_store(importer: Importer) -> None:
    store = new_store(importer.source, "empty")
    assert importer.copy(store)["models"] == 0
    assert_refused(importer.start_copy(store, "--overwrite", "--compare=5"), "no tuples to sample")


def overwrite(importer: Importer) -> None:
    store = new_store(importer.source, "overwritten")
    copy, first = importer.copy_of(store), store.add_model([USER, CONDITIONAL])
    ann, bob, cat = (key("doc:a", "viewer", f"user:{name}") for name in ("ann", "bob", "cat"))
    store.write(ann, bob, cat)
    store.must("PUT", f"/assertions/{first}", {"assertions": [{"tuple_key": ann, "expectation": True}]})
    importer.copy(store)
    copy.write(key("doc:only-here", "viewer", "user:ann"))
    copy.delete(ann)
    store.delete(bob, cat)
    store.write(key("doc:a", "viewer", "user:cat", limit=1))
    store.add_model([USER])
    before = copy.content()
    assert_refused(importer.start_copy(store), "exists here", "--overwrite")
    assert copy.content() == before
    counts = importer.copy(store, "--overwrite")
    assert (counts["tuples"], counts["changes"]) == (2, 4), counts
    # Checks would use a model that the source lacks.
    copy.add_model([EVERYONE])
    assert_refused(importer.start_copy(store, "--overwrite"), "newest model here")


def compare(importer: Importer) -> None:
    store = new_store(importer.source, "compared")
    store.add_model([USER])
    store.write(key("doc:a", "viewer", "user:ann"), key("doc:a", "viewer", "user:bob"))
    assert importer.copy(store, "--compare=60")["different"] == 0
    # An import makes the tuples equal, but leaves locks alone.
    importer.target.dev.run(f"--tenant={store.id} lock add user:ann --reason=test")
    counts, errors = finish(importer.start_copy(store, "--overwrite", "--compare=60"), status=1)
    assert 0 < counts["different"] < counts["compared"] < 60, counts
    assert "@user:ann` is allowed at the source, and denied here" in errors and "user:bob" not in errors, errors


def follow(importer: Importer) -> None:
    # Unlike the datastore in memory, this one keeps the place of a page while tuples are deleted.
    flags = importer.setup.migrate("sqlite", f"file:{importer.setup.new_folder()}/openfga.db")
    store = new_store(importer.setup.openfga(importer.stack, *flags), "followed")
    store.add_model([USER, CONDITIONAL])
    keys = [key(f"doc:{index}", "viewer", "user:ann") for index in range(1500)]
    store.write(*keys[:1000])
    stop, made = threading.Event(), itertools.count()

    def change() -> None:
        rng, stored = random.Random(1), set(range(1000))
        while not stop.wait(0.005):
            index = rng.randrange(len(keys))
            if index in stored:
                store.delete(keys[index])
            else:
                store.write(key(f"doc:{index}", "viewer", "user:ann", **rng.choice([{}, {"limit": next(made)}])))
            stored ^= {index}

    def is_copied(question: dict) -> bool:
        assert process.poll() is None or stop.is_set(), process.stderr.read()
        return importer.copy_of(store).check(question) is True

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(change)
        try:
            process = importer.start_copy(store, "--follow", "--compare=30")
            assert "following changes" in (line := process.stderr.readline()), line
            for viewer, user in ((EVERYONE, "user:*"), (MEMBERS, "team-A:eng#member")):
                store.add_model([USER, CONDITIONAL, viewer])
                store.write(late := key("doc:late", "viewer", user))
                until("a tuple that only a new model allows", lambda late=late: is_copied(late))
        finally:
            stop.set()
        writer.result()
    # Following alone must catch up, before the last pass reads everything again.
    until("the copy to catch up", lambda: importer.assert_equal(store) or True)
    store.delete(late)
    newest = store.add_model([USER, CONDITIONAL])
    store.must("PUT", f"/assertions/{newest}", {"assertions": [{"tuple_key": keys[0], "expectation": True}]})
    process.send_signal(signal.SIGINT)
    counts, _ = finish(process)
    assert (counts["models"], counts["different"]) == (4, 0) and counts["changes"] > 3, counts
    importer.assert_equal(store)


def a_preshared_key(importer: Importer) -> None:
    folder, secret = importer.setup.new_folder(), secrets.token_hex(16)
    # rustls refuses a server whose own certificate is an authority.
    request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=openfga -keyout tls.key -out tls.crt"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run(["openssl", *request.split(), *extensions], cwd=folder, capture_output=True, check=True)
    tls = ["--http-tls-enabled", f"--http-tls-cert={folder}/tls.crt", f"--http-tls-key={folder}/tls.key"]
    server = importer.setup.openfga(
        importer.stack, *tls, "--authn-method=preshared", f"--authn-preshared-keys={secret}"
    )
    server.key, server.ca_file = secret, folder / "tls.crt"
    url, trust = f"https://{server.http[0]}/", f"--from-ca-file={server.ca_file}"
    for name, text in (("right", f"{server.key}\n"), ("wrong", "mistyped"), ("empty", "")):
        (folder / name).write_text(text)
    right, wrong, empty, absent = (
        f"--from-token-file={folder / name}" for name in ("right", "wrong", "empty", "absent")
    )
    assert_refused(importer.start(url, trust, right), "has no store")
    store = new_store(server, "secured")
    store.add_model([USER])
    store.write(key("doc:a", "viewer", "user:ann"))
    assert_refused(importer.start(url, trust), "401", "--from-token-file")
    assert "mistyped" not in assert_refused(importer.start(url, trust, wrong), "401", "--from-token-file")
    assert_refused(importer.start(url, trust, empty), "must contain only the key")
    assert_refused(importer.start(url, trust, absent), "cannot read")
    assert_refused(importer.start(url, right, f"--from-ca-file={importer.target.ca_file}"), "certificate")
    # The only store need not be named.
    finish(importer.start(url, trust, right, "--compare=5"))
    importer.assert_equal(store)


def mistakes(importer: Importer) -> None:
    source, before = importer.source, Store(importer.target).must("GET", "")
    url, stores = f"http://{source.http[0]}", [new_store(source, name) for name in ("one", "two")]
    for arguments, says in (
        ([source.http[0]], "is not a usable URL"),
        ([f"http://127.0.0.1:{unused_ports(1)[0]}"], "cannot reach"),
        ([f"http://{source.grpc[0]}"], "--from"),
        ([f"{url}/elsewhere"], "404"),
        ([url], stores[0].id),
        ([url, f"--store={UNKNOWN_STORE}"], "store_id_not_found"),
        ([url, f"--store={stores[0].id.lower()}"], "--store"),
        ([url, "--from-ca-file=ca.pem"], "https://"),
    ):
        assert_refused(importer.start(*arguments), says)
    assert Store(importer.target).must("GET", "") == before


def a_large_store(importer: Importer) -> None:
    store = new_store(importer.setup.openfga(importer.stack), "large")
    store.add_model([USER, MEMBERS])
    half = range(LARGE_STORE_TUPLES // 2)
    store.write(*(key(f"team-A:{index % 500}", "member", f"user:{index}") for index in half))
    store.write(*(key(f"doc:{index}", "viewer", f"team-A:{index % 500}#member") for index in half))
    counts = importer.copy(store, "--compare=100")
    assert (counts["tuples"], counts["different"]) == (LARGE_STORE_TUPLES, 0), counts


CASES = [
    mistakes,
    models_tuples_and_assertions,
    an_empty_store,
    overwrite,
    compare,
    follow,
    a_preshared_key,
    a_large_store,
]


def run(setup: Setup) -> bool:
    if setup.options.self_test:
        print("skipped: OpenFGA cannot be the target of an import")
        return True
    failed = []
    with ExitStack() as stack:
        importer = Importer(setup, stack)
        for case in CASES:
            began = time.monotonic()
            try:
                case(importer)
            except Exception:  # noqa: BLE001 - the other cases still run
                traceback.print_exc()
                failed.append(case)
            print(f"{case.__name__}: {'FAILED' if case in failed else 'passed'} in {time.monotonic() - began:.0f} s")
    return not failed
