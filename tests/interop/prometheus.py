"""Tests deploy/monitoring with a real Prometheus. Usage: prometheus.py PORTCULLIS FOLDER_OF_PROMETHEUS_AND_PROMTOOL"""

import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.parse
import urllib.request
from pathlib import Path

PORTCULLIS, TOOLS = (Path(argument).resolve() for argument in sys.argv[1:3])
SHIPPED = Path(__file__).resolve().parents[2] / "deploy/monitoring"
TIMEOUT_S = 120
NODES = (1, 2, 3)
VARIABLES = {"$job": "portcullis", "$instance": ".*", "$__rate_interval": "1m"}
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_addresses(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{bound.getsockname()[1]}" for bound in sockets]
    for bound in sockets:
        bound.close()
    return addresses


class Rules(unittest.TestCase):
    def test_every_rule_has_a_passing_case(self):
        subprocess.run([TOOLS / "promtool", "test", "rules", "alerts.test.yml"], cwd=SHIPPED, check=True)
        rules = re.findall(r"alert: (\w+)", (SHIPPED / "alerts.yml").read_text())
        self.assertCountEqual(rules, set(re.findall(r'alertname="(\w+)"', (SHIPPED / "alerts.test.yml").read_text())))


class Scraping(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.web, *addresses = free_addresses(1 + 3 * len(NODES))
        self.addresses = {node: addresses[3 * nth : 3 * nth + 3] for nth, node in enumerate(NODES)}
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("PORTCULLIS_")}
        (self.folder / "monitoring-token").write_text(secrets.token_hex(32) + "\n")
        keygen = [PORTCULLIS, "backup", "keygen", self.folder / "backup-key"]
        self.recipient = subprocess.check_output(keygen, env=self.environment, text=True).strip()
        self.start_cluster()
        self.start_prometheus()

    def start(self, name, command):
        log = self.enterContext((self.folder / f"{name}.log").open("w"))
        process = subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def until(self, what, look):
        deadline = time.monotonic() + TIMEOUT_S
        while not (seen := look()):
            if time.monotonic() > deadline:
                logs = "".join(f"\n{log.name}:\n{log.read_text()[-2000:]}" for log in self.folder.glob("*.log"))
                self.fail(f"timed out waiting for {what() if callable(what) else what}{logs}")
            time.sleep(0.2)
        return seen

    def call(self, line):
        command = [PORTCULLIS, "--endpoint", self.addresses[1][0], "--ca-file", "1/tls/ca.crt", *line.split()]
        return subprocess.run(command, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False)

    def succeed(self, line):
        return self.until(line, lambda: (ran := self.call(line)).returncode == 0 and ran).stdout

    def serve(self, node, more):
        client, peer, http = self.addresses[node]
        line = (
            f"serve --tls --node-id {node} --data-dir {node} --listen {client} --peer-listen {peer} --http-listen {http} "
            f"--monitoring-token-file monitoring-token --backup-to {self.folder}/backups --backup-recipient {self.recipient} "
            f"--archive-changes {more}"
        )
        return self.start(f"node-{node}", [PORTCULLIS, *line.split()])

    def start_cluster(self):
        self.nodes = {1: self.serve(1, "")}
        self.environment["PORTCULLIS_API_KEY"] = self.succeed("cluster init --admin user:root").strip()
        for node in NODES[1:]:
            (self.folder / f"token-{node}").write_text(self.succeed("cluster join-token create"))
            # Without a memory budget, the node raises an alarm for the dashboard to show.
            self.nodes[node] = self.serve(
                node, f"--join {self.addresses[1][0]} --join-token-file token-{node} --memory-budget-mib 0"
            )
            self.succeed(f"cluster promote {node}")
        self.succeed("role create viewer --permission document#view")

    def start_prometheus(self):
        config = (SHIPPED / "prometheus.yml").read_text().replace("15s", "2s")
        for node in NODES:
            config = config.replace(f"node-{node}.example.com:8622", self.addresses[node][2])
        (self.folder / "prometheus.yml").write_text(config)
        shutil.copy(SHIPPED / "alerts.yml", self.folder)
        shutil.copy(self.folder / "1/tls/ca.crt", self.folder)
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={self.web}"]
        self.start("prometheus", [TOOLS / "prometheus", *flags])
        self.until("Prometheus to start", self.is_prometheus_ready)

    def is_prometheus_ready(self):
        try:
            DIRECT.open(f"http://{self.web}/-/ready").close()
        except OSError:
            return False
        return True

    def api(self, path, **parameters):
        with DIRECT.open(f"http://{self.web}/api/v1/{path}?{urllib.parse.urlencode(parameters)}") as response:
            return json.load(response)["data"]

    def values(self, query):
        """Returns the numbers that a query yields, with the dashboard's variables filled in."""
        for name, value in VARIABLES.items():
            query = query.replace(name, value)
        samples = self.api("query", query=query)["result"]
        return [float(sample["value"][1]) for sample in samples if sample["value"][1] != "NaN"]

    def test_the_shipped_files_work_with_and_without_a_majority(self):
        dashboard = json.loads((SHIPPED / "dashboard.json").read_text())
        empty = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
        self.assertGreater(len(empty), 20)
        for variable in dashboard["templating"]["list"][1:]:
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            empty.append(f"count by ({label}) ({selector}) unless on ({label}) vector(0)")

        def all_have_data():
            self.succeed("grant user:ann viewer document:plan")
            self.succeed("check user:ann view document:plan")
            self.call("grant user:ann no-such-role document:plan")
            empty[:] = [query for query in empty if not self.values(query)]
            return not empty

        self.until(lambda: f"data from {empty}", all_have_data)
        self.until("every node to be scraped", lambda: self.values("up") == [1, 1, 1])

        # A rule about a misspelt metric would never fire.
        rules = self.api("rules")["groups"][0]["rules"]
        used = {name for rule in rules for name in re.findall(r"\b(?:portcullis|process)_\w+", rule["query"])}
        self.assertEqual(used - set(self.api("label/__name__/values")), set())
        self.assertEqual([rule["name"] for rule in rules if rule["health"] == "err"], [])
        self.assertEqual([name for name, (about, *_) in self.api("metadata").items() if not about["help"]], [])
        self.assertEqual(self.values('{__name__=~"portcullis_tenant_.*"}'), [])

        for node in NODES[1:]:
            self.nodes[node].kill()
        self.until("the alert for a lost majority", lambda: self.values('ALERTS{alertname="PortcullisNoReadyNode"}'))
        self.assertEqual(sorted(self.values("up")), [0, 0, 1])


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1], verbosity=2)
