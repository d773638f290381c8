"""Sends the same requests to SpiceDB's HTTP gateway and to ours. Usage: spicedb_gateway.py PORTCULLIS SPICEDB

Statuses, content types, framing and bodies must be equal, apart from tokens, the wording of messages, and `KNOWN`.
"""

import http.client
import json
import os
import re
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

from local import TIMEOUT_S, Dev, free_ports, start, until

PORTCULLIS, SPICEDB = map(os.path.abspath, sys.argv[1:3])
# As `ReadSchema` of SpiceDB prints it.
SCHEMA = """caveat weekday(day int) {
\tday < 6
}

definition document {
\trelation viewer: user | user:* | user with weekday | group#member
\tpermission view = viewer
}

definition group {
\trelation member: user
}

definition user {}"""
# Fields whose values cannot be equal. Only their presence is compared.
OPAQUE = {"token", "message"}
FRESH = {"consistency": {"fullyConsistent": True}}


def reference(text):
    kind, key = text.split(":")
    return {"objectType": kind, "objectId": key}


def subject(text):
    name, _, relation = text.partition("#")
    return {"object": reference(name), "optionalRelation": relation}


def relationship(text, **more):
    resource, rest = text.split("#", 1)
    relation, who = rest.split("@")
    return {"resource": reference(resource), "relation": relation, "subject": subject(who), **more}


def updates(operation, *relationships):
    return {"updates": [{"operation": f"OPERATION_{operation}", "relationship": one} for one in relationships]}


def item(who, permission="view", resource="document:plan", **more):
    return {"resource": reference(resource), "permission": permission, "subject": subject(who), **more}


def resources(who, permission="view", **more):
    return {**FRESH, "resourceObjectType": "document", "permission": permission, "subject": subject(who), **more}


def subjects(resource, permission="view"):
    return {**FRESH, "resource": reference(resource), "permission": permission, "subjectObjectType": "user"}


def imports(*texts):
    return "\n".join(json.dumps({"relationships": [relationship(text)]}) for text in texts)


ANN = relationship("document:plan#viewer@user:ann")
STORED = [
    ANN,
    relationship("document:plan#viewer@user:cat", optionalCaveat={"caveatName": "weekday"}),
    relationship("document:memo#viewer@group:eng#member"),
    relationship("document:open#viewer@user:*"),
    relationship("group:eng#member@user:ann"),
]
DOCUMENTS = {"relationshipFilter": {"resourceType": "document"}}
UNKNOWN = {"relationshipFilter": {"resourceType": "nosuch"}}
ABSENT = {"operation": "OPERATION_MUST_MATCH", "filter": {"resourceType": "document", "optionalResourceId": "none"}}
BULK = {**FRESH, "items": [item("user:ann"), item("user:bob"), item("user:cat"), item("user:ann", "nosuch")]}
VIEW = {**FRESH, "definitionName": "document", "permissionName": "view"}
VIEWER = {**FRESH, "definitionName": "document", "relationName": "viewer"}

# The route, the body, and optionally what differs from an authenticated POST of JSON. The cases run in order.
CASES = [
    ("schema/read", {}),
    ("schema/write", {"schema": "definition {"}),
    ("schema/write", {"schema": "definition document { relation viewer: nosuch; }"}),
    ("schema/write", {"schema": SCHEMA}),
    ("schema/read", {}),
    ("schema/read", ""),
    ("schema/reflectschema", FRESH),
    ("schema/diffschema", {**FRESH, "comparisonSchema": SCHEMA + "\ndefinition folder {}"}),
    ("schema/diffschema", {**FRESH, "comparisonSchema": "definition {"}),
    ("schema/permissions/computable", VIEWER),
    ("schema/permissions/computable", {**VIEWER, "definitionName": "nosuch"}),
    ("schema/permissions/dependent", VIEW),
    ("schema/permissions/dependent", {**VIEW, "permissionName": "nosuch"}),
    ("relationships/write", updates("CREATE", *STORED)),
    ("relationships/write", updates("CREATE", ANN)),
    ("relationships/write", updates("TOUCH", ANN, ANN)),
    ("relationships/write", updates("TOUCH", relationship("document:plan#view@user:ann"))),
    ("relationships/write", updates("TOUCH", relationship("document:plan#viewer@document:memo"))),
    ("relationships/write", {**updates("TOUCH", ANN), "optionalPreconditions": [ABSENT]}),
    ("relationships/read", {**FRESH, **DOCUMENTS}),
    ("relationships/read", {**FRESH, **DOCUMENTS, "optionalLimit": 1}),
    ("relationships/read", {**FRESH, "relationshipFilter": {"resourceType": "user"}}),
    ("relationships/read", {**FRESH, **UNKNOWN}),
    ("relationships/read", "{"),
    ("relationships/read", {**FRESH, **DOCUMENTS}, {"key": None}),
    ("relationships/exportbulk", FRESH),
    ("experimental/relationships/bulkexport", FRESH),
    ("permissions/check", {**FRESH, **item("user:ann")}),
    ("permissions/check", {**FRESH, **item("user:bob")}),
    ("permissions/check", {**FRESH, **item("user:cat")}),
    ("permissions/check", {**FRESH, **item("user:cat", context={"day": 1})}),
    ("permissions/check", {**FRESH, **item("user:cat", context={"day": "x"})}),
    ("permissions/check", {"consistency": {"fully_consistent": True}, **item("user:ann")}),
    ("permissions/check", {**FRESH, **item("user:ann", "nosuch")}),
    ("permissions/check", {**FRESH, **item("user:ann", resource="nosuch:a")}),
    ("permissions/check", {**FRESH, **item("user:*")}),
    ("permissions/check", {**FRESH, **item("user:a b")}),
    ("permissions/check", {}),
    ("permissions/check", "{"),
    ("permissions/check", {**item("user:ann"), "permission": 1}),
    ("permissions/check", {**FRESH, **item("user:ann")}, {"key": None}),
    ("permissions/check", {**FRESH, **item("user:ann")}, {"key": "wrong"}),
    ("permissions/check", "", {"method": "GET"}),
    ("permissions/nosuch", {}),
    ("permissions/checkbulk", BULK),
    ("experimental/permissions/bulkcheckpermission", BULK),
    ("permissions/expand", {**FRESH, "resource": reference("document:memo"), "permission": "view"}),
    ("permissions/expand", {**FRESH, "resource": reference("document:memo"), "permission": "nosuch"}),
    ("permissions/resources", resources("user:ann")),
    ("permissions/resources", resources("user:cat")),
    ("permissions/resources", resources("group:none#member")),
    ("permissions/resources", resources("user:ann", "nosuch")),
    ("permissions/subjects", subjects("document:plan")),
    ("permissions/subjects", subjects("document:open")),
    ("permissions/subjects", subjects("document:plan", "nosuch")),
    ("relationships/importbulk", imports("group:a#member@user:ann", "group:b#member@user:ann")),
    ("relationships/importbulk", imports("group:a#member@user:ann")),
    ("experimental/relationships/bulkimport", imports("group:c#member@user:ann")),
    ("experimental/relationships/bulkimport", imports("nosuch:c#member@user:ann")),
    ("relationships/delete", {"relationshipFilter": {"resourceType": "group"}}),
    ("relationships/delete", UNKNOWN),
    ("watch", {"optionalStartCursor": {"token": "nonsense"}}),
]

# The differences that docs/integrate/spicedb.md lists, as patterns of this program's output. Each must occur.
KNOWN = [
    r'/details/0/metadata(/\w+)?: SpiceDB .*, Portcullis "ABSENT"$',
    r'/details: SpiceDB \[(\{"@type": "[\w./]+buf.validate.Violations".*)?\], Portcullis .*"domain": "portcullis"',
    r'/details: SpiceDB .*WILDCARD_NOT_ALLOWED.*, Portcullis \[\]$',
    r'^schema/permissions/computable .*/reason: SpiceDB \S+SCHEMA_TYPE_ERROR", Portcullis \S+UNKNOWN_DEFINITION',
    r'^permissions/check .*/reason: SpiceDB \S+PARAMETER_TYPE_ERROR", Portcullis \S+CAVEAT_EVALUATION_ERROR',
    r'/isTerminalSubject: SpiceDB false, Portcullis true$',
    r'/optionalCaveat/context: SpiceDB \{\}, Portcullis null$',
    r'^permissions/subjects .*/afterResultCursor: SpiceDB null',
]


class Server:
    def __init__(self, address):
        self.address = address

    def open(self, route, body, key="key", method="POST"):
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {key}"} if key else {})
        connection.request(method, f"/v1/{route}", body if isinstance(body, str) else json.dumps(body), headers)
        return connection

    def call(self, route, body, options=None):
        with closing(self.open(route, body, **options or {})) as connection:
            response = connection.getresponse()
            return described(response, response.read().decode())

    def watch(self):
        """Returns the first message of a watch that starts before a write."""
        with closing(self.open("relationships/write", updates("TOUCH", ANN))) as connection:
            token = json.load(connection.getresponse())["writtenAt"]
        self.call("relationships/write", updates("DELETE", ANN))
        with closing(self.open("watch", {"optionalStartCursor": token})) as connection:
            response = connection.getresponse()
            return described(response, response.readline().decode())


def described(response, text):
    lines = [masked(json.loads(line)) for line in text.splitlines()]
    is_stream = any(line.keys() == {"result"} for line in lines)
    # An export may split its relationships into messages anywhere.
    lines = [one for line in lines for one in single_relationships(line)]
    return {
        "status": response.status,
        "type": response.getheader("Content-Type") if lines else None,
        "ends in a newline": text.endswith("\n") if is_stream else None,
        # The order of results is unspecified.
        "lines": sorted(lines, key=lambda line: json.dumps(line, sort_keys=True)),
    }


def single_relationships(line):
    result = line.get("result", {})
    return [{"result": result | {"relationships": [one]}} for one in result.get("relationships", [])] or [line]


def masked(value):
    if isinstance(value, dict):
        return {name: bool(inner) if name in OPAQUE else masked(inner) for name, inner in value.items()}
    return [masked(inner) for inner in value] if isinstance(value, list) else value


def differences(theirs, ours, path=""):
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for name in sorted(theirs.keys() | ours.keys()):
            yield from differences(theirs.get(name, "ABSENT"), ours.get(name, "ABSENT"), f"{path}/{name}")
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        for nth, pair in enumerate(zip(theirs, ours, strict=True)):
            yield from differences(*pair, f"{path}/{nth}")
    elif theirs != ours:
        yield f"{path}: SpiceDB {json.dumps(theirs)}, Portcullis {json.dumps(ours)}"


def main(stack):
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    grpc_port, http_port = free_ports(2)
    flags = (
        f"serve --grpc-preshared-key=key --grpc-addr=127.0.0.1:{grpc_port} --http-enabled --http-addr=127.0.0.1:{http_port} "
        "--metrics-enabled=false --telemetry-endpoint= --skip-release-check"
    )
    start(stack, folder / "spicedb.log", SPICEDB, *flags.split())
    theirs = Server(f"127.0.0.1:{http_port}")
    ours = Server(Dev(stack, PORTCULLIS, folder, "--nodes=1", "--authzed-key=key").nodes[0]["http"])
    until("SpiceDB", lambda: theirs.call("schema/read", {})["status"] != 503)

    connection = stack.enter_context(closing(http.client.HTTPConnection(ours.address, timeout=TIMEOUT_S)))
    connection.request("GET", "/openapi.json")
    served = {path[4:] for path in json.load(connection.getresponse())["paths"] if path.startswith("/v1/")}
    assert served and served <= {case[0] for case in CASES}, f"a route has no case: {served}"

    results = [(case, theirs.call(*case), ours.call(*case)) for case in CASES]
    results.append((("watch", "after a deletion"), theirs.watch(), ours.watch()))
    found = [(case, f"{case[0]} {text}") for case, *pair in results for text in differences(*pair)]
    unknown = [(case, text) for case, text in found if not any(re.search(known, text) for known in KNOWN)]
    outdated = [known for known in KNOWN if not any(re.search(known, text) for _, text in found)]
    for case, text in unknown:
        print(f"{text}\n  for {json.dumps(case[1:])}")
    for known in outdated:
        print(f"no longer a difference: {known}")
    print(f"{len(results)} requests to {len(served)} routes, {len(unknown)} unexpected differences")
    return not unknown and not outdated


with ExitStack() as resources_in_use:
    passed = main(resources_in_use)
sys.exit(0 if passed else 1)
