import json
import os
import subprocess
import time
from pathlib import Path

import pytest
from portcullis_client import Client, UnavailableError
from portcullis_client.testing import RunningNode
from portcullis_client.v1.tenants_pb2 import DeleteTenantRequest, ListTenantsRequest
from portcullis_client.v1.tenants_pb2_grpc import TenantsStub


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """The endpoint, the CA file and the key file of a node with TLS."""
    data = tmp_path_factory.mktemp("secured")
    ready = data / "ready.json"
    flags = ["--secure", "--nodes=1", "--base-port=0", f"--data-dir={data}", f"--ready-file={ready}"]
    with subprocess.Popen([os.environ.get("PORTCULLIS_BIN", "portcullis"), "dev", *flags]) as dev:
        try:
            deadline = time.monotonic() + 120
            while not ready.exists():
                assert dev.poll() is None and time.monotonic() < deadline
                time.sleep(0.02)
            yield json.loads(ready.read_text())["nodes"][0]["client"], data / "node-1/tls/ca.crt", data / "admin.key"
        finally:
            dev.terminate()


def tenants(endpoint: str, ca_file: Path, key_file: Path) -> set[str]:
    with Client(endpoint, ca_file=ca_file, api_key=key_file.read_text(), timeout=60) as client:
        return {tenant.id for tenant in TenantsStub(client.channel).ListTenants(ListTenantsRequest()).tenants}


def test_each_test_has_a_tenant_that_is_deleted_after_it(secured, pytester, monkeypatch):
    endpoint, ca_file, key_file = secured
    before = tenants(*secured)
    monkeypatch.setenv("PORTCULLIS_BIN", "missing")
    monkeypatch.setenv("PORTCULLIS_TEST_ENDPOINT", endpoint)
    monkeypatch.setenv("PORTCULLIS_CA_FILE", str(ca_file))
    monkeypatch.setenv("PORTCULLIS_API_KEY", key_file.read_text())
    pytester.makepyfile("""
        import asyncio, pytest
        from portcullis_client.v1 import tenants_pb2, tenants_pb2_grpc

        @pytest.mark.parametrize("again", [0, 1])
        def test(portcullis, portcullis_async, portcullis_tenant, again):
            asyncio.run(portcullis_async.create_role("viewer", ["document#view"]))
            listed = tenants_pb2_grpc.TenantsStub(portcullis.channel).ListTenants(tenants_pb2.ListTenantsRequest())
            assert [each.id for each in listed.tenants if each.id.startswith("test-")] == [portcullis_tenant]
    """)
    pytester.runpytest_subprocess().assert_outcomes(passed=2)
    assert tenants(*secured) == before


def test_stopping_deletes_only_its_own_tenants(secured, monkeypatch):
    for name, value in zip(["TEST_ENDPOINT", "CA_FILE", "API_KEY_FILE"], secured, strict=True):
        monkeypatch.setenv(f"PORTCULLIS_{name}", str(value))
    before = tenants(*secured)
    with RunningNode.from_environment() as other:
        kept = other.create_tenant()
        with RunningNode.from_environment() as node, Client(node.endpoint, **node.client_options) as client:
            node.create_tenant()
            TenantsStub(client.channel).DeleteTenant(DeleteTenantRequest(id=node.create_tenant()))
            node.delete_tenant(kept)
        assert tenants(*secured) == before | {kept}


def test_a_name_that_the_certificate_lacks_is_logged(secured, caplog, dead_endpoint):
    endpoint, ca_file, _ = secured
    client = Client([endpoint, dead_endpoint], ca_file=ca_file, server_name="other.invalid", timeout=3)
    with client, pytest.raises(UnavailableError):
        client.is_allowed("user:alice", "view", "document:plan")
    [message] = [each for each in caplog.messages if f"at {endpoint}: " in each]
    assert "Hostname Verification" in message or "other.invalid" in message
