"""Nodes for an application's tests: a throwaway one, or one that is already running."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import uuid
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Self

from ._client import Client
from ._errors import NotFoundError
from .v1.tenants_pb2 import CreateTenantRequest, DeleteTenantRequest
from .v1.tenants_pb2_grpc import TenantsStub

__all__ = ["DevNode", "RunningNode"]

START_TIMEOUT_S = 120
STOP_TIMEOUT_S = 20
# Stops the process group at the end of standard input, so that the node does not outlive a test run that is killed.
LAUNCHER = 'exec 3<&0; (read -r _ <&3; kill 0) & exec "$@"'


class RunningNode:
    """Creates tenants on a node that is already running, and deletes them again. `options` are those of `Client`."""

    def __init__(self, endpoint: str, **options: Any) -> None:
        self.endpoint: str = endpoint
        self.client_options: dict[str, Any] = options
        self._client = Client(endpoint, **{"timeout": START_TIMEOUT_S, **options})
        self._tenants: set[str] = set()

    @staticmethod
    def from_environment() -> RunningNode | None:
        """Returns the node at `$PORTCULLIS_TEST_ENDPOINT`, or `None` if that is unset or empty."""
        if not (endpoint := os.environ.get("PORTCULLIS_TEST_ENDPOINT")):
            return None
        key = os.environ.get("PORTCULLIS_API_KEY") or None
        if key is None and (key_file := os.environ.get("PORTCULLIS_API_KEY_FILE")):
            key = Path(key_file).read_text()
        return RunningNode(endpoint, ca_file=os.environ.get("PORTCULLIS_CA_FILE") or None, api_key=key)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def create_tenant(self) -> str:
        """Creates an empty tenant, and returns its ID."""
        tenant = f"test-{uuid.uuid4().hex}"
        TenantsStub(self._client.channel).CreateTenant(CreateTenantRequest(id=tenant))
        self._tenants.add(tenant)
        return tenant

    def delete_tenant(self, tenant: str) -> None:
        """Deletes a tenant that `create_tenant` returned, unless it is already gone."""
        if tenant in self._tenants:
            self._tenants.remove(tenant)
            with suppress(NotFoundError):
                TenantsStub(self._client.channel).DeleteTenant(DeleteTenantRequest(id=tenant))

    def stop(self) -> None:
        """Deletes the remaining tenants of `create_tenant`. The node keeps running."""
        with self._client:
            for tenant in list(self._tenants):
                self.delete_tenant(tenant)


class DevNode(RunningNode):
    """Starts `portcullis dev` with one node on a free port. It needs a POSIX system.

    The binary is `binary`, `$PORTCULLIS_BIN` or on the path.
    """

    def __init__(self, binary: str | os.PathLike[str] | None = None) -> None:
        name = os.fspath(binary or os.environ.get("PORTCULLIS_BIN") or "portcullis")
        program = shutil.which(name)
        if program is None:
            raise FileNotFoundError(f"cannot run `{name}`: put `portcullis` on the path, or set PORTCULLIS_BIN")
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="portcullis-")))
            ready, log = folder / "ready.json", folder / "log"
            flags = ["--nodes=1", "--base-port=0", f"--data-dir={folder / 'data'}", f"--ready-file={ready}"]
            # The variables may describe a real cluster.
            variables = {key: value for key, value in os.environ.items() if not key.startswith("PORTCULLIS_")}
            process = subprocess.Popen(
                ["/bin/sh", "-c", LAUNCHER, "sh", program, "dev", *flags],
                stdin=subprocess.PIPE,
                stdout=stack.enter_context(log.open("wb")),
                stderr=subprocess.STDOUT,
                env=variables,
                start_new_session=True,
            )
            stack.callback(_stop, process)
            super().__init__(_wait_until_ready(process, ready, log))
            stack.enter_context(self._client)
            self._stack = stack.pop_all()

    def stop(self) -> None:
        """Stops the node, and deletes its data."""
        self._stack.close()


def _wait_until_ready(process: subprocess.Popen[bytes], ready: Path, log: Path) -> str:
    deadline = time.monotonic() + START_TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline:
        with suppress(FileNotFoundError, json.JSONDecodeError):
            return str(json.loads(ready.read_bytes())["nodes"][0]["client"])
        time.sleep(0.02)
    raise RuntimeError(f"`portcullis dev` did not become ready:\n{log.read_text(errors='replace')[-2000:]}")


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    with suppress(subprocess.TimeoutExpired):
        process.wait(STOP_TIMEOUT_S)
    # The launcher's reader is still alive, so the group's ID cannot have been reused.
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.communicate()
