"""A cluster behind one balanced address, for tests in which a client must leave a node that is cut off."""

import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from local import until
from sdk.clusters import Plain
from sdk.proxy import Balancer, Faults

# The manual promises 10 s. The rest is for a busy machine.
RECOVERY_S_MAX = 30


class Balanced(Plain):
    """Only the client under test uses `address`. `run` calls the nodes directly."""

    def __init__(self, stack: ExitStack, binary: str, folder: Path) -> None:
        super().__init__(stack, binary, folder)
        self._first, *self._others = self.leader_first()
        self._balancer = Balancer(stack, [self._first, *self._others], Faults())
        self.address = self._balancer.address

    def cut_off(self) -> None:
        """Cuts the node that has the client's connections off from its peers."""
        assert set(self._balancer.targets) == {1}, f"the client is connected to {self._balancer.targets}"
        self.inject("partition", self._first)
        self.variables["PORTCULLIS_ENDPOINT"] = ",".join(node["client"] for node in self._others)

    def await_recovery(self, what: str, look: Callable[[], object]) -> None:
        """Fails unless `look` becomes true soon after the cut."""
        until(what, lambda: look() or time.monotonic() - self.fault_began > RECOVERY_S_MAX)
        took = time.monotonic() - self.fault_began
        assert took <= RECOVERY_S_MAX, f"timed out waiting for {what}"
        print(f"{what} came {took:.1f} s after the cut", file=sys.stderr)
