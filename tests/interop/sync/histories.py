"""Generated histories: writers commit and wait, while two sync processes suffer one fault after another.

The seed fixes the faults and each writer's transactions, but not how they interleave.
"""

import json
import os
import signal
import socket
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import IncompleteRead
from random import Random
from typing import Any

import psycopg
from broker.systems import Proxy, until

from sync import oracle
from sync.fixtures import (
    Case,
    Connection,
    Node,
    Sync,
    cluster,
    request,
    table,
    wait,
    write,
)
from sync.oracle import (
    BANNED,
    CHECKS,
    DOCS,
    LATE,
    REFUSED,
    USERS,
    Observation,
    WrongAccess,
)

SEED = int(os.environ.get("SYNC_SEED", "1"))
WRITERS = 4
TIMEOUTS = [None, "1ms", "60s", "60s", "60s"]
GROUPS = ["group:g0", "group:g1"]
FOLDERS = ["folder:f0", "folder:f1"]
TERMS = ["", "", "", *(f'[below:{{"limit":{limit}}}]' for limit in range(3))]
TERMS += [f"[expiration:{year}-01-01T00:00:00Z]" for year in (2001, 2090, 2091)]


def transaction(random: Random) -> list[str]:
    pick = random.choice
    if random.random() < 0.25:
        user, sign = pick(BANNED), pick(["", "-"])
        return [f"{sign}{doc}#{relation}@{user}" for doc in DOCS for relation in ("viewer", "banned")]
    changes = []
    for _ in range(pick([1, 1, 2, 4, 20])):
        doc, user, group, folder = pick(DOCS), pick(USERS), pick(GROUPS), pick(FOLDERS)
        rows = [f"{doc}#{relation}@{user}{pick(TERMS)}" for relation in ("viewer", "viewer", "banned")]
        rows += [f"{doc}#{pick(['viewer', 'banned'])}@{group}#member", f"{group}#member@{user}"]
        rows += [f"{doc}#parent@{folder}", f"{folder}#viewer@{pick([user, f'{group}#member'])}"]
        changes.append(pick(["", "-"]) + pick(rows))
    return sorted(changes, key=lambda change: change.removeprefix("-"))


class Link(Proxy):
    """Can hold back the write of `LATE`, and deliver it after its sender has given up."""

    on_write: Callable[[socket.socket, socket.socket, bytes], None] | None = None

    def relay(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                # The reason tells a write from the call that classifies it.
                if is_request and self.on_write and LATE.encode() in data and b"portcullis sync" in data:
                    self.on_write(source, sink, data)
                    return
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_WR)


class History(Case):
    def open(self, seed: int, **variables: str) -> None:
        print(f"SYNC_SEED={SEED}", end=" ", file=sys.stderr)
        self.random, self.lock = Random(seed), threading.Lock()
        self.counts: Counter[str] = Counter()
        self.ticket = 0
        self.create_tenant(cluster(3))
        self.init()
        self.variables |= {"PORTCULLIS_SYNC_STEP": "8", **variables}
        self.links = [Link(int(node["client"].split(":")[1])) for node in self.cluster.nodes[:2]]
        for link in self.links:
            self.stack.callback(link.close)
        self.processes = [self.start(PORTCULLIS_ENDPOINT=f"127.0.0.1:{link.port}") for link in self.links]
        self.settle()
        self.start_recording()

    def start_recording(self) -> None:
        self.rows = dict(map(oracle.parse, self.stored()))
        self.states = [oracle.allowed(self.rows)]
        self.observations: list[Observation] = []
        self.since = self.observe(self.cluster.nodes[0], 0)

    def observe(self, node: dict[str, Any], confirmed: int) -> str:
        items = [
            {"subject": user, "permission": "view", "resource": doc, "context": json.dumps({"level": level})}
            for user, doc, level in CHECKS
        ]

        def decide() -> Any:
            body = {"tenant": self.name, "items": items}
            # A node that withdraws an allow after the headers closes the connection.
            with (
                suppress(ConnectionError, IncompleteRead),
                request(node["http"], "/portcullis.v1.Authorization/BatchCheck", body) as response,
            ):
                assert response.status in (200, 503), response.read()
                return response.status == 200 and json.load(response)

        answer = until("the decisions", decide)
        results, position = zip(CHECKS, answer["results"], strict=True), answer["evaluation"]["position"]
        allowed = {check for check, result in results if result["decision"] == "DECISION_ALLOW"}
        with self.lock:
            self.observations.append(Observation(int(position["revision"]), allowed, confirmed, len(self.states) - 1))
        return position["token"]

    def transact(self, connection: Connection, changes: list[str], timeout: str | None) -> str:
        """Commits the open transaction with these changes, and then waits and checks, if there is a timeout."""
        ticket = write(connection, *changes)
        # Only the commits take turns, which gives the oracle each committed state.
        with self.lock:
            connection.execute("COMMIT")
            self.states.append(oracle.allowed(table(connection)))
            state = len(self.states) - 1
            self.counts.update({"commits": 1, "out of order": int(ticket) < self.ticket})
            self.ticket = int(ticket)
        if not timeout:
            return ""
        outcome = wait(connection, ticket, timeout)
        self.assertRegex(outcome, "^(ok|PC00[123])")
        self.observe(self.cluster.nodes[state % len(self.cluster.nodes)], state if outcome == "ok" else 0)
        with self.lock:
            self.counts[outcome[:5]] += 1
            self.counts["confirmed removals"] += outcome == "ok" and bool(self.states[state - 1] - self.states[state])
        return outcome

    def change(self, *changes: str, timeout: str | None = "60s") -> str:
        with self.connect() as connection:
            connection.execute("BEGIN")
            return self.transact(connection, list(changes), timeout)

    @contextmanager
    def writers(self) -> Iterator[None]:
        def work(random: Random) -> None:
            with self.connect() as connection:
                while not done.is_set():
                    connection.execute("BEGIN")
                    with suppress(psycopg.errors.DeadlockDetected):
                        if random.random() < 0.1:
                            write(connection, f"{random.choice(DOCS)}#viewer@user:*")
                            self.counts["rollbacks"] += 1
                        else:
                            self.transact(connection, transaction(random), random.choice(TIMEOUTS))
                    connection.rollback()

        done = threading.Event()
        with ThreadPoolExecutor(WRITERS) as pool:
            self.running = [pool.submit(work, Random(self.random.random())) for _ in range(WRITERS)]
            try:
                yield
            finally:
                done.set()
            for writer in self.running:
                writer.result()

    def progress(self, what: str, more: int) -> None:
        goal = self.counts[what] + more
        until(what, lambda: self.counts[what] >= goal or any(writer.done() for writer in self.running))

    def check_revisions(self) -> None:
        self.observe(self.cluster.nodes[0], 0)
        last = self.observations[-1].revision
        rows, revisions = dict(self.rows), {self.observations[0].revision: self.states[0]}
        body = {"tenant": self.name, "since": self.since, "checkpointEvery": "0.1s"}
        with request(self.cluster.nodes[0]["http"], "/portcullis.v1.Watch/Watch", body) as lines:
            while max(revisions) < last:
                event = json.loads(lines.readline())["result"]
                if (revision := int(event["position"]["revision"])) > last:
                    break
                for change in event.get("changes", []):
                    if text := change.get("relationshipTouched"):
                        rows.update([oracle.parse(text)])
                    if text := change.get("relationshipDeleted"):
                        rows.pop(oracle.parse(text)[0], None)
                revisions[revision] = oracle.allowed(rows)
        self.counts["revisions"] += len(revisions) - 1
        oracle.check(self.states, revisions, self.observations)

    def episode(self, fault: Callable[[], None]) -> None:
        print(fault.__name__, end=" ", file=sys.stderr, flush=True)
        fault()
        self.check_revisions()
        self.settle()
        self.assertEqual(self.change(), "ok")
        self.check_revisions()
        self.start_recording()
        with self.connect() as connection:
            ends = [table(connection), self.rows]
        self.assertEqual(*({key: terms for key, terms in end.items() if terms.is_live()} for end in ends))

    def active(self) -> Sync:
        def look() -> Any:
            with suppress(OSError):
                active = [process for process in self.processes if process.metric("active")]
                return len(active) == 1 and active[0]

        return until("one active process", look)

    def end_lease(self) -> None:
        self.sql("SET lock_timeout = '60s'; UPDATE portcullis.lease SET until = '-infinity'")

    def calm(self) -> None:
        with self.writers():
            self.progress("confirmed removals", 8)

    def freeze(self) -> None:
        process = self.active()
        with self.writers():
            self.progress("ok", 4)
            process.child.send_signal(signal.SIGSTOP)
            self.end_lease()
            self.progress("confirmed removals", 4)
            process.child.send_signal(signal.SIGCONT)
            self.progress("ok", 8)

    def kill(self) -> None:
        process = self.active()
        with self.writers():
            self.progress("ok", 4)
            process.stop()
            process.start()
            self.end_lease()
            self.progress("confirmed removals", 4)

    def backlog(self) -> None:
        """Queues several pages, and cuts the connections while they are written."""
        for process in self.processes:
            process.stop()
        for _ in range(30):
            self.change(*transaction(self.random), timeout=None)
        self.end_lease()
        for process in self.processes:
            process.start()
        self.active()
        with self.writers():
            for link in self.links:
                link.heal()
            self.progress("ok", 4)

    def long_transaction(self) -> None:
        row = f"{self.random.choice(DOCS)}#viewer@{LATE}"
        self.assertEqual(self.change(row), "ok")
        with self.connect() as connection:
            connection.execute("BEGIN")
            write(connection, f"-{row}")
            self.calm()
            self.assertEqual(self.transact(connection, [], "60s"), "ok")

    def late_write(self, is_frozen: bool = False) -> None:
        """Delivers a grant after its removal was confirmed. The sender has lost its connection, or is frozen."""

        def hold(client: socket.socket, node: socket.socket, data: bytes) -> None:
            link.on_write = None
            held.append((client, node, data))

        held: list[tuple[socket.socket, socket.socket, bytes]] = []
        process, row = self.active(), f"{self.random.choice(DOCS)}#viewer@{LATE}"
        link = self.links[self.processes.index(process)]
        link.on_write = hold
        self.change(row, timeout=None)
        client, node, data = until("the write", lambda: held)[0]
        if is_frozen:
            process.child.send_signal(signal.SIGSTOP)
            self.end_lease()
        else:
            client.shutdown(socket.SHUT_WR)
        self.assertEqual(self.change(f"-{row}"), "ok")
        node.sendall(data)
        with self.writers():
            self.progress("commits", 8)
            process.child.send_signal(signal.SIGCONT)
            link.heal()
            self.progress("commits", 8)

    def late_write_of_a_frozen_process(self) -> None:
        self.late_write(is_frozen=True)

    def refused_rows(self) -> None:
        viewer, ban = (f"{self.random.choice(DOCS)}#viewer@{LATE}", f"{DOCS[0]}#banned@{LATE}")
        with self.writers():
            self.assertRegex(self.change(viewer + REFUSED), "^PC002")
            self.progress("confirmed removals", 2)
            self.assertRegex(self.change(f"-{viewer}", f"{DOCS[0]}#viewer@{LATE}", ban + REFUSED), "^PC002")
            self.progress("commits", 20)
            self.change(f"-{DOCS[0]}#viewer@{LATE}", f"-{ban}")
            self.progress("ok", 4)

    def restored_database(self) -> None:
        with self.writers():
            self.back_up_database()
        self.calm()
        self.assertEqual(self.change(), "ok")
        self.restore_database()
        self.repair()

    def restored_cluster(self) -> None:
        with self.writers():
            backup = self.back_up_cluster()
        self.calm()
        self.check_revisions()
        self.use(Node(self.stack, backup))
        self.start_recording()
        for link in self.links:
            link.target = int(self.cluster.nodes[0]["client"].split(":")[1])
            link.heal()
        self.repair()

    def repair(self) -> None:
        self.becomes(state="needs_repair")
        # The oracle learns of the table only afterwards, so any access that returns without consent is an error.
        self.assertRegex(self.outcome(*transaction(self.random)), "^PC00[23]")
        self.observe(self.cluster.nodes[0], 0)
        self.change(timeout=None)
        with self.writers():
            self.sync("repair --yes --revive")
            self.progress("confirmed removals", 4)

    def test_short_history(self):
        self.open(SEED)
        for fault in [self.calm, self.kill, self.refused_rows]:
            self.episode(fault)

    def test_generated_history(self):
        self.open(2 * SEED + self.is_newest)
        faults = [self.freeze, self.kill] * 2 + [self.backlog, self.long_transaction, self.refused_rows]
        faults += [self.late_write, self.late_write_of_a_frozen_process, self.restored_database]
        self.random.shuffle(faults)
        # A restored cluster has one node, so that comes last.
        for fault in [self.calm, *faults, self.restored_cluster]:
            self.episode(fault)
        print(dict(self.counts), file=sys.stderr)
        least = {"commits": 200, "confirmed removals": 50, "out of order": 10, "rollbacks": 5, "revisions": 100}
        self.assertFalse(Counter(least) - self.counts, "too little happened")


class NewestHistory(History):
    is_newest = True

    def test_the_history_fails_without_the_fence(self):
        self.open(SEED, PORTCULLIS_PLANTED_FAULT="SyncNoFence")
        with self.assertRaisesRegex(WrongAccess, "after `wait`"):
            for fault in [self.late_write, self.late_write_of_a_frozen_process] * 3:
                self.episode(fault)

    def test_the_history_fails_without_the_order_of_the_steps(self):
        self.open(SEED, PORTCULLIS_PLANTED_FAULT="SyncUnordered")
        with self.assertRaises(WrongAccess):
            for _ in range(20):
                self.episode(self.calm)
