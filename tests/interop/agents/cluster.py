"""Three secured nodes that can be partitioned. `portcullis dev` offers either security or partitions, but not both."""

import json
import os
import socket
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from local import Dev, free_ports, start, until


class Partitionable(Dev):
    """Relays the traffic between its nodes. A node that is cut off keeps running, with its lease and its clients."""

    def __init__(self, stack: ExitStack, binary: str, folder: Path, **settings: str) -> None:
        self.binary, self.nodes = binary, []
        self._cut: int | None = None
        self._changed = threading.Condition()
        self.variables = {"PORTCULLIS_CA_FILE": str(folder / "node-1/tls/ca.crt")}
        for number in (1, 2, 3):
            relay = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            client, peer, http = free_ports(3)
            node = {"id": number, "client": f"127.0.0.1:{client}", "http": f"127.0.0.1:{http}"}
            flags = ["--tls", f"--node-id={number}", f"--data-dir=node-{number}", "--clock-sync=ignore"]
            flags += [f"--listen={node['client']}", f"--http-listen={node['http']}", f"--peer-listen=127.0.0.1:{peer}"]
            flags += [f"--advertise-peer=127.0.0.1:{relay.getsockname()[1]}"]
            if self.nodes:
                (folder / "join.token").write_text(self.run("cluster join-token create"))
                flags += [f"--join={self.nodes[0]['client']}", "--join-token-file=join.token"]
            node["pid"] = start(stack, folder / f"node-{number}.log", binary, "serve", *flags, **settings).pid
            self.nodes.append(node)
            threading.Thread(target=self._accept, args=(relay, number, peer), daemon=True).start()
            if number == 1:
                self.variables["PORTCULLIS_ENDPOINT"] = node["client"]
                (folder / "admin.key").write_text(until("node 1", lambda: self.run("cluster init --admin=user:root")))
                self.variables["PORTCULLIS_API_KEY_FILE"] = str(folder / "admin.key")
            else:
                until(f"node {number}", lambda number=number: self.run(f"cluster promote {number}") is not None)

    def leader(self) -> int:
        """Returns the leader's ID, once every node holds a read lease."""

        def look() -> int | None:
            status = json.loads(self.run("cluster status -o json"))
            return status["leader"] if all(node.get("lease", {}).get("held") for node in status["nodes"]) else None

        return until("a lease at every node", look)

    def cut_off(self, cut: int | None) -> None:
        """Holds back all bytes between this node and the others, to which commands then go. `None` heals the links."""
        with self._changed:
            self._cut = cut
            self._changed.notify_all()
        self.variables["PORTCULLIS_ENDPOINT"] = ",".join(node["client"] for node in self.nodes if node["id"] != cut)

    def _accept(self, relay: socket.socket, target: int, port: int) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=(relay.accept()[0], target, port), daemon=True).start()

    def _relay(self, inbound: socket.socket, target: int, port: int) -> None:
        with suppress(OSError), inbound, socket.create_connection(("127.0.0.1", port)) as outbound:
            link = {self._origin(inbound), target}
            threading.Thread(target=self._copy, args=(inbound, outbound, link), daemon=True).start()
            self._copy(outbound, inbound, link)

    def _copy(self, source: socket.socket, sink: socket.socket, link: set[int]) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                with self._changed:
                    self._changed.wait_for(lambda: self._cut not in link)
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def _origin(self, inbound: socket.socket) -> int:
        """Finds the node that opened a connection through `/proc`, because all connect from the same address."""
        ports = [f"{end[1]:04X}" for end in (inbound.getpeername(), inbound.getsockname())]
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
        for node in self.nodes:
            for descriptor in Path(f"/proc/{node['pid']}/fd").iterdir():
                with suppress(FileNotFoundError):
                    if os.readlink(descriptor) in sockets:
                        return node["id"]
        raise ConnectionError("no node has the connection open")
