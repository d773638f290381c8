"""One driver's run of one scenario, with its own tenant and proxies."""

import itertools
import json
import socket
import time
from contextlib import ExitStack
from typing import Any

from clusters import Cluster, Node, Plain
from driver import Driver
from local import until
from proxy import Balancer, Faults, Proxy, is_ready

Step = dict[str, Any]
RUNNER_FIELDS = ("ok", "error", "save", "background", "within_ms")
TENANTS = (f"scenario-{number}" for number in itertools.count())


class Session:
    def __init__(self, stack: ExitStack, driver: Driver, cluster: Cluster, nodes: list[Node], schema: str) -> None:
        self.driver = driver
        self._cluster = cluster
        self._tenant = next(TENANTS)
        self._background: Step = {}
        cluster.run(f"tenant create {self._tenant}")
        self._faults = Faults()
        endpoints = [node["client"] for node in nodes]
        self._proxies = [Proxy(stack, each, self._faults) for each in endpoints] if isinstance(cluster, Plain) else []
        self._nodes = nodes
        self._balancer = Balancer(stack, nodes, self._faults)
        # Nothing listens on this port, and nothing else can take it.
        unused = stack.enter_context(socket.socket())
        unused.bind(("127.0.0.1", 0))
        self._values = cluster.values | {
            "endpoints": [proxy.address for proxy in self._proxies] or endpoints,
            "balanced": self._balancer.address,
            "dead": f"127.0.0.1:{unused.getsockname()[1]}",
            "dead_url": f"http://127.0.0.1:{unused.getsockname()[1]}/",
            "nodes": endpoints,
            "tenant": self._tenant,
            "schema": schema,
        }

    def begin(self, step: Step) -> None:
        if "op" in step:
            request = {key: self._expand(value) for key, value in step.items() if key not in RUNNER_FIELDS}
            if step["op"] == "connect":
                request = {"endpoints": self._values["endpoints"], "tenant": self._tenant} | request
            self.driver.send(request)

    def end(self, step: Step) -> None:
        if step.get("background"):
            self._background = step
        elif "within_ms" in step:
            self._repeat(step)
        elif "op" in step:
            self._verify(step)
        else:
            getattr(self, f"do_{step['do']}")(
                **{key: self._expand(value) for key, value in step.items() if key != "do"}
            )

    def do_finish(self) -> None:
        self._verify(self._background)

    def do_expect_running(self) -> None:
        assert not self.driver.has_response(), f"the call ended early, with {self.driver.receive()}"

    def do_import(self, relationships: list[str]) -> None:
        file = self._cluster.folder / "relationships.txt"
        file.write_text("\n".join(relationships))
        self._cluster.run(f"--tenant={self._tenant} relationship import", str(file))

    def do_cli(self, words: list[str]) -> None:
        self._cluster.run("", *words)

    def do_break(self, times: int, after_bytes: int = 0, silently: bool = False) -> None:
        self._faults.arm(times, after_bytes, silently)

    def do_expect_breaks(self, at_least: int) -> None:
        assert self._faults.breaks >= at_least, f"only {self._faults.breaks} connections broke"

    def do_delay(self, nodes: list[int], ms: int) -> None:
        for node in nodes:
            self._proxies[node - 1].delay = ms / 1000

    def do_blackhole(self, node: int) -> None:
        self._proxies[node - 1].is_blackholed = True

    def do_refuse(self, nodes: list[int], status: int) -> None:
        for node in nodes:
            self._proxies[node - 1].refusal = status

    def do_await_unready(self, node: int) -> None:
        until("an unready node", lambda: not is_ready(self._nodes[node - 1]))

    def do_await_balanced_response(self) -> None:
        until("a response", lambda: self._balancer.has_data or self.driver.has_response())

    def do_expect_balanced(self, node: int) -> None:
        assert self._balancer.targets[-1] == node, f"the connections went to the nodes {self._balancer.targets}"

    def do_await_calls(self, node: int) -> None:
        until("a call", lambda: self._proxies[node - 1].calls or self.driver.has_response())

    def do_count_calls(self) -> None:
        for proxy in self._proxies:
            proxy.calls = 0

    def do_expect_calls(self, count: int) -> None:
        calls = [proxy.calls for proxy in self._proxies]
        assert sum(calls) == count, f"the nodes received {calls} calls"

    def _repeat(self, step: Step) -> None:
        """Repeats a request until its response is right, which must be soon enough after the leader's fault."""
        assert isinstance(self._cluster, Plain)
        while True:
            failure = None
            try:
                self._verify(step)
            except AssertionError as error:
                failure = error
            took_ms = 1000 * (time.monotonic() - self._cluster.fault_began)
            assert took_ms <= step["within_ms"], (
                f"{took_ms:.0f} ms after the fault: {failure or 'the response is late'}"
            )
            if failure is None:
                return
            self.begin(step)

    def _verify(self, step: Step) -> None:
        response = self.driver.receive()
        key = "error" if "error" in step else "ok"
        assert key in response, f"got {json.dumps(response)}"
        if key in step:
            _compare(self._expand(step[key]), response[key], key)
        if "save" in step:
            self._values[step["save"]] = response["ok"]

    def _expand(self, value: Any) -> Any:
        if isinstance(value, str) and value.startswith("$"):
            name, *path = value[1:].split(".")
            value = self._values[name]
            for part in path:
                value = value[int(part) if part.isdigit() else part]
            return value
        if isinstance(value, list):
            return [self._expand(each) for each in value]
        if isinstance(value, dict) and "count" in value:
            return [_format(value["each"], number) for number in range(value["count"])]
        if isinstance(value, dict) and "repeat" in value:
            return value["repeat"] * value["times"]
        if isinstance(value, dict):
            return {key: self._expand(each) for key, each in value.items()}
        return value


def _format(template: Any, number: int) -> Any:
    if isinstance(template, dict):
        return {key: _format(each, number) for key, each in template.items()}
    return template.format(number)


def _compare(expected: Any, actual: Any, path: str) -> None:
    """An object may have more fields than expected."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            assert key in actual and (key != "kind" or actual[key] == value), f"{path} is {actual}"
            _compare(value, actual[key], f"{path}.{key}")
    elif isinstance(expected, dict) and "containing" in expected:
        assert expected["containing"] in actual, f"{path} is {actual!r}"
    elif isinstance(expected, list) and isinstance(actual, list):
        assert len(expected) == len(actual), f"{path} has {len(actual)} items instead of {len(expected)}: {actual}"
        for index, pair in enumerate(zip(expected, actual, strict=True)):
            _compare(*pair, f"{path}[{index}]")
    else:
        assert type(expected) is type(actual) and expected == actual, f"{path} is {actual!r} instead of {expected!r}"
