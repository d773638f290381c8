"""What all calls of a client share: the nodes behind its endpoints, the cluster's identity and the budget of hedges."""

import logging
import math
import socket
import threading
import time
from collections.abc import Sequence

from . import _fork
from ._failure import Headers
from ._node import Endpoint, Node

LOOKUP_EVERY_S = 30.0
LOOKUP_AFTER_FAILURE_S = 1.0
# This many decisions earn one hedge, so that hedges cannot double the load on a cluster that is slow everywhere.
HEDGE_COST = 10
HEDGE_BURST = 100
CLUSTER_HEADER = "portcullis-cluster"

logger = logging.getLogger("portcullis_client")


class Cluster:
    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        self.endpoints = list(dict.fromkeys(endpoints))
        self.nodes = [Node(endpoint, endpoint) for endpoint in self.endpoints]
        # Set once every name has been looked up. Until then, a name is one node.
        self.resolved = threading.Event()
        # Nodes of other clusters refuse a call that carries this identity.
        self.id = "any"
        self._names = [endpoint for endpoint in self.endpoints if endpoint.is_name]
        self._looked_up = -math.inf
        self._hedge_debt = 0
        if not self._names:
            self.resolved.set()

    def refresh(self, age: float = LOOKUP_EVERY_S) -> None:
        """Looks up the names in the background, unless that began less than `age` seconds ago."""
        with _fork.lock:
            if not self._names or time.monotonic() - self._looked_up < age:
                return
            self._looked_up = time.monotonic()
        threading.Thread(target=self._look_up, name="portcullis-dns", daemon=True).start()

    def set_addresses(self, name: Endpoint, hosts: Sequence[str]) -> None:
        """Replaces the nodes of one endpoint. Those whose address remains keep their connection."""
        addresses = [Endpoint(host, name.port) for host in dict.fromkeys(hosts)]
        ipv6 = sum(":" in address.host for address in addresses)
        # One IPv4 and one IPv6 address, as `localhost` has, are the same host.
        if ipv6 <= 1 and len(addresses) - ipv6 <= 1:
            addresses = [name]
        with _fork.lock:
            known = {node.address: node for node in self.nodes if node.endpoint == name}
            nodes = [node for node in self.nodes if node.endpoint != name]
            nodes += [known.get(address) or Node(name, address) for address in addresses]
            self.nodes = sorted(nodes, key=lambda node: self.endpoints.index(node.endpoint))

    def record_failure(self, node: Node, now: float) -> None:
        node.record_failure(now)
        self.refresh(LOOKUP_AFTER_FAILURE_S)

    def report_unreachable(self, node: Node, cause: Exception) -> None:
        """Logs the start of an outage, which failover would hide. With one node, the call's error reports it."""
        with _fork.lock:
            was_unreachable, node.is_unreachable = node.is_unreachable, True
        if not was_unreachable and len(self.nodes) > 1:
            logger.warning("cannot reach the Portcullis node at %s: %s", node.address, cause)

    def observe(self, node: Node, headers: Headers) -> None:
        """Adopts the first identity that a node reports, and another only once all nodes report it."""
        reported = headers.get(CLUSTER_HEADER)
        if isinstance(reported, str) and reported != node.cluster_id:
            with _fork.lock:
                node.cluster_id = reported
                if self.id == "any" or all(other.cluster_id == reported for other in self.nodes):
                    self.id = reported

    def earn_hedge(self) -> None:
        with _fork.lock:
            self._hedge_debt = max(self._hedge_debt - 1, 0)

    def spend_hedge(self) -> bool:
        with _fork.lock:
            if self._hedge_debt + HEDGE_COST > HEDGE_COST * HEDGE_BURST:
                return False
            self._hedge_debt += HEDGE_COST
            return True

    def _look_up(self) -> None:
        for name in self._names:
            try:
                found = socket.getaddrinfo(name.host, name.port, type=socket.SOCK_STREAM)
            except OSError, UnicodeError:
                # The known addresses remain. Without any, connecting reports the error.
                continue
            self.set_addresses(name, [str(entry[4][0]) for entry in found])
        self.resolved.set()
