"""Runs the main commands of `fga`. Usage: cli.py FGA, with FGA_API_URL and FGA_API_TOKEN, in a scratch folder."""

import json
import os
import subprocess
import sys
from pathlib import Path
from unittest import TestCase

HERE = Path(__file__).parent
test = TestCase()
equal = test.assertEqual


def fga(line, *more, succeeds=True):
    """Returns everything that a command prints. `line` is split at spaces, and `more` is not."""
    done = subprocess.run([sys.argv[1], *line.split(), *more], capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode == 0) == succeeds, f"fga {line}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def result(line, *more):
    """Returns the JSON that a command prints, without the progress report around it."""
    output = fga(line, *more)
    return json.JSONDecoder().raw_decode(output, output.index("{"))[0]


def models(store):
    model = result(f"model write {store} --file", HERE / "model.fga")["authorization_model_id"]
    listed = [one["id"] for one in result(f"model list {store}")["authorization_models"]]
    equal((len(listed), listed[0]), (2, model))
    equal(fga(f"model get {store} --model-id {listed[1]}").split(), (HERE / "model.fga").read_text().split())


def tuples(store):
    fga(f"tuple write {store} user:ann owner document:plan")
    fga(f"tuple write {store} user:cat viewer document:plan --condition-name weekday")
    bulk = [{"user": f"user:u{number}", "relation": "member", "object": "group:eng"} for number in range(120)]
    bulk.append({"user": "group:eng#member", "relation": "viewer", "object": "document:plan"})
    Path("tuples.json").write_text(json.dumps(bulk))
    equal(len(result(f"tuple write {store} --file tuples.json")["successful"]), 121)
    test.assertIn("validation_error", fga(f"tuple write {store} user:ann nosuch document:plan", succeeds=False))
    equal(len(result(f"tuple read {store} --max-pages 0")["tuples"]), 123)
    equal(len(result(f"tuple read {store} --object document:plan --relation viewer")["tuples"]), 2)


def queries(store):
    def allowed(user, flags=""):
        return result(f"query check {store} {user} viewer document:plan {flags}")["allowed"]

    monday = '--context {"day":1}'
    decisions = [allowed("user:u7"), allowed("user:cat", monday), allowed("user:cat", '--context {"day":7}')]
    equal(decisions, [True, True, False])
    joined = ["--contextual-tuple", "user:dan member group:eng"]
    equal(result(f"query list-objects {store} user:dan viewer document", *joined)["objects"], ["document:plan"])
    users = result(f"query list-users {store} --object document:plan --relation viewer --user-filter user {monday}")
    equal(len(users["users"]), 122)
    equal(result(f"query list-relations {store} user:u7 document:plan")["relations"], ["viewer"])
    equal(result(f"query expand {store} owner document:plan")["tree"]["root"]["leaf"]["users"]["users"], ["user:ann"])
    fga(f"tuple delete {store} user:ann owner document:plan")
    equal(allowed("user:ann", "--consistency HIGHER_CONSISTENCY"), False)
    changes = result(f"tuple changes {store} --type document")["changes"]
    equal((len(changes), changes[-1]["operation"]), (4, "TUPLE_OPERATION_DELETE"))


def import_and_export():
    store = "--store-id=" + result("store import --file", HERE / "store.fga.yaml")["store"]["id"]
    test.assertIn("Tests 1/1 passing", fga(f"model test {store} --tests", HERE / "store.fga.yaml"))
    fga(f"store export {store} --output-file exported.fga.yaml")
    test.assertIn("assertions:", Path("exported.fga.yaml").read_text())
    copy = "--store-id=" + result("store import --file exported.fga.yaml")["store"]["id"]
    keys = [[one["key"] for one in result(f"tuple read {which}")["tuples"]] for which in (store, copy)]
    equal(len(keys[0]), 4)
    test.assertCountEqual(*keys)


store_id = result("store create --name cli --model", HERE / "model.fga")["store"]["id"]
flag = f"--store-id={store_id}"
equal(result(f"store get {flag}")["name"], "cli")
test.assertIn(store_id, fga("store list"))
models(flag)
tuples(flag)
queries(flag)
import_and_export()
if os.environ.get("FGA_API_TOKEN"):
    test.assertIn("auth", fga(f"store get {flag} --api-token wrong", succeeds=False))
fga(f"store delete {flag} --force")
test.assertIn("store_id_not_found", fga(f"store get {flag}", succeeds=False))
