"""One node: its address, its latency and its recent failures.

Threads update these records without a lock. A lost update only affects which node is asked first.
"""

import ipaddress
import re
from dataclasses import dataclass, field
from typing import Self

from ._errors import UsageError

AVOID_MIN_S = 2.0
AVOID_MAX_S = 30.0
HEDGE_DELAY_MIN_S = 0.02
FORWARDED_S = 300.0
FORWARDED_TENANTS_MAX = 16_384
ENDPOINT = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9_.-]+)):([0-9]{1,5})")


@dataclass(frozen=True)
class Endpoint:
    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Self:
        match = ENDPOINT.fullmatch(text.strip())
        if not match or not 0 < int(match[3]) < 65_536:
            raise UsageError(f"`{text}` is not an endpoint: give `host:port`")
        return cls(match[1] or match[2], int(match[3]))

    @property
    def is_name(self) -> bool:
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return True
        return False

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(eq=False)
class Node:
    # TLS verifies the host of `endpoint`. `address` differs from it if that host has several addresses.
    endpoint: Endpoint
    address: Endpoint
    cluster_id: str | None = None
    latency: float = 0.0
    # Set from a failure to connect to the next response.
    is_unreachable: bool = False
    _decision_latency: float = 0.0
    # Set from a failure to the next response: until when the node is avoided, and the length of that period.
    _avoided: tuple[float, float] | None = None
    _forwarded_until: dict[str, float] = field(default_factory=dict)

    @property
    def hedge_delay(self) -> float:
        return max(2 * self._decision_latency, HEDGE_DELAY_MIN_S)

    def is_avoided(self, now: float) -> bool:
        avoided = self._avoided
        return avoided is not None and now < avoided[0]

    def forwards(self, tenant: str, now: float) -> bool:
        return now < self._forwarded_until.get(tenant, now)

    def record_attempt(self, now: float) -> None:
        """Keeps other calls away while this one tries a node that had failed."""
        avoided = self._avoided
        if avoided and now >= avoided[0]:
            period = min(2 * avoided[1], AVOID_MAX_S)
            self._avoided = (now + period, period)

    def record_response(self, took: float, is_decision: bool) -> None:
        self._avoided, self.is_unreachable = None, False
        self.latency = _average(self.latency, took)
        if is_decision:
            self._decision_latency = _average(self._decision_latency, took)

    def record_forwarding(self, tenant: str, is_forwarded: bool, now: float) -> None:
        if not is_forwarded:
            self._forwarded_until.pop(tenant, None)
            return
        if len(self._forwarded_until) >= FORWARDED_TENANTS_MAX:
            self._forwarded_until.clear()
        self._forwarded_until[tenant] = now + FORWARDED_S

    def record_refusal(self) -> None:
        """Records an error that any node would have returned."""
        self._avoided, self.is_unreachable = None, False

    def record_failure(self, now: float) -> None:
        avoided = self._avoided
        period = avoided[1] if avoided else AVOID_MIN_S
        self._avoided = (now + period, period)


def _average(old: float, new: float) -> float:
    return (7 * old + new) / 8 if old else new
