"""`lists.test.js` and `lists_test.go` have the same cases. tests/interop/lists adds a database and concurrent writes."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from portcullis_client import (
    AsyncClient,
    Check,
    InvalidError,
    RefusedError,
    ResourceExhaustedError,
    RowPage,
    UsageError,
    object_ref,
)
from portcullis_client.v1.authorization_pb2 import LookupResourcesResponse
from portcullis_client.v1.tenants_pb2 import ConfigureTenantRequest
from portcullis_client.v1.tenants_pb2_grpc import TenantsStub

COUNT = 3_000
ANN = ("user:ann", "view", "document")
TIMES = {"at": "2030-01-01T00:00:00Z", "end": "2031-01-01T00:00:00Z"}


def id_of(row):
    return f"é #+:{row}"


def shares(rows, caveat=""):
    return [f"{object_ref('document', id_of(row))}#viewer@user:ann{caveat}" for row in rows]


def select(query):
    ids, start = query.ids and set(query.ids), 0 if query.after is None else query.after + 1
    return [row for row in range(start, COUNT) if ids is None or id_of(row) in ids][: query.limit]


def page(client, fetch=select, access=ANN, **options):
    async def fetch_async(query):
        return fetch(query)

    given = fetch_async if isinstance(client.inner, AsyncClient) else fetch
    return client.permitted_page(*access, **{"fetch": given, "id_of": id_of, "size": 5, **options})


@pytest.mark.parametrize(
    ("visible", "steps"),
    [
        ([], [(64, 0)]),
        (range(5), [(64, 0), (128, 0), (6, 5)]),
        (range(0, COUNT, 20), [(64, 0), (128, 0)]),
        (range(0, COUNT, 300), [(64, 0), (6, 10)]),
        (range(500, COUNT), [(64, 0), (128, 0), (6, 2_500)]),
    ],
)
def test_pages_are_full_and_have_each_permitted_row_once(client, visible, steps):
    client.write_relationships(touch=shares(visible) + shares([7, 499], "[before]"))
    visible, queries = list(visible), []
    assert page(client, lambda query: queries.append(query) or select(query)) == RowPage(visible[:5], len(visible) > 5)
    assert [(query.limit, len(query.ids or [])) for query in queries] == steps
    size = max(len(visible) // 5, 1)
    for start in range(0, len(visible), size):
        found = page(client, size=size, after=visible[start - 1] if start else None)
        assert found == RowPage(visible[start : start + size], start + size < len(visible))
    assert sorted(client.permitted_ids(*ANN, limit=max(len(visible), 1))) == sorted(map(id_of, visible))


def test_rows_that_are_revoked_after_their_check_or_the_lookup_are_replaced(client, documents):
    client.write_relationships(touch=shares([0, 100, 200, 300, 400, 500]))

    def revoke_and_select(query):
        if query.ids:
            documents.write_relationships(delete=shares([0, 100, 200]))
        return select(query)

    assert page(client, revoke_and_select, size=2) == RowPage([300, 400], True)


def test_the_context_and_relationships_reach_every_call(client):
    client.write_relationships(touch=shares([900], "[before]"))
    assert page(client, context=TIMES, relationships=iter(shares([800]))).rows == [800, 900]
    assert client.permitted_ids(*ANN, limit=2, context=TIMES, relationships=shares([800])) == [id_of(800), id_of(900)]


@pytest.fixture
def recorded(connect, documents, portcullis_node, portcullis_tenant):
    """Yields a client behind a proxy, and the method and the purposes of each call that the proxy has received."""
    calls = []

    class Proxy(grpc.GenericRpcHandler):
        def service(self, call):
            purposes = [value for key, value in call.invocation_metadata if key == "portcullis-purpose"]
            calls.append((call.method.rpartition("/")[2], *purposes))
            return grpc.unary_stream_rpc_method_handler(lambda request, _: node.unary_stream(call.method)(request))

    server = grpc.server(ThreadPoolExecutor(1), [Proxy()])
    port = server.add_insecure_port("127.0.0.1:0")
    with grpc.insecure_channel(portcullis_node.endpoint, [("grpc.enable_http_proxy", 0)]) as node:
        server.start()
        yield connect(f"127.0.0.1:{port}", tenant=portcullis_tenant), calls
        server.stop(None).wait()


@pytest.mark.parametrize(("relationships", "batch"), [([], "BatchCheck"), (shares([800]), "BatchCheckContextual")])
def test_only_the_checks_of_a_filter_are_marked(recorded, documents, relationships, batch):
    client, calls = recorded
    documents.write_relationships(touch=shares([900]))
    page(client, relationships=relationships)
    checks = [Check("user:ann", "view", "document:a")]
    client.check_batch(checks, relationships=relationships, purpose="filter")
    client.check_batch(checks, relationships=relationships)
    assert calls == [(batch, "filter"), ("ListResources",), (batch, "filter"), (batch, "filter"), (batch,)]


def test_a_failed_check_fails_the_page_unless_it_is_handled(client):
    client.write_relationships(touch=shares([0], "[before]") + shares(range(1, 9)))
    with pytest.raises(RefusedError, match="veiw"):
        page(client, access=("user:ann", "veiw", "document"))
    context, failed = TIMES | {"at": 1}, []
    with pytest.raises(InvalidError):
        page(client, context=context)
    found = page(client, context=context, on_error=lambda row, error: failed.append((row, error.reason)))
    assert (found.rows, failed) == ([1, 2, 3, 4, 5], [(0, "CAVEAT_EVALUATION_FAILED")])


def test_a_handled_row_does_not_fail_the_page_through_the_lookup(client):
    client.write_relationships(touch=shares([100], "[before]") + shares([900]))
    context, failed = TIMES | {"at": 1}, []
    with pytest.raises(InvalidError):
        page(client, context=context)
    assert page(client, context=context, on_error=lambda row, _: failed.append(row)).rows == [900]
    assert failed == [100]


def test_an_asynchronous_error_handler_is_refused(client):
    async def handle():
        pass

    pending = handle()
    with pytest.raises(UsageError, match="on_error"):
        page(client, lambda _: [0], ("user:ann", "veiw", "document"), on_error=lambda *_: pending)
    pending.close()


def test_a_limit_fails_instead_of_truncating(client):
    client.write_relationships(touch=shares([900, 901]))
    for call in [
        lambda: client.permitted_ids(*ANN, limit=1),
        lambda: page(client, lambda query: range(query.limit), scan_limit=100),
    ]:
        with pytest.raises(ResourceExhaustedError) as refused:
            call()
        assert refused.value.reason == "LIST_LIMIT_EXCEEDED"
    assert client.permitted_ids(*ANN, limit=1, within=object_ref("document", id_of(901))) == [id_of(901)]


def set_quota(client, tenant, checks_per_second):
    request = ConfigureTenantRequest(id=tenant, quotas={"checks_per_second": checks_per_second})
    TenantsStub(client.channel).ConfigureTenant(request)


# Without a schema, each lookup makes two calls.
@pytest.mark.parametrize("has_schema", [True, False])
def test_lists_wait_for_the_quota(connect, portcullis, portcullis_node, portcullis_tenant, has_schema):
    if has_schema:
        portcullis.write_schema(
            "definition user {} definition document { relation viewer: user permission view = viewer }"
        )
        portcullis.write_relationships(touch=shares([0, 900]))
    else:
        portcullis.create_role("viewer", ["document#view"])
        for row in [0, 900]:
            portcullis.grant("user:ann", "viewer", object_ref("document", id_of(row)))
    set_quota(portcullis, portcullis_tenant, 40)
    client = connect(portcullis_node.endpoint, tenant=portcullis_tenant)
    assert page(client).rows == [0, 900]
    assert len(page(client, lambda _: [0] * 40, size=40).rows) == 40
    assert client.permitted_ids(*ANN, limit=2) == [id_of(0), id_of(900)]


@pytest.mark.parametrize(("checks_per_second", "options"), [(0, {}), (1, {}), (4, {"max_wait": 1})])
def test_a_wait_that_cannot_help_in_time_fails(client, documents, portcullis_tenant, checks_per_second, options):
    set_quota(documents, portcullis_tenant, checks_per_second)
    for call in [lambda: page(client, **options), lambda: client.permitted_ids(*ANN, limit=1, **options)]:
        with pytest.raises(ResourceExhaustedError) as refused:
            call()
        assert refused.value.reason == "QUOTA_EXCEEDED"


def test_a_wait_can_be_cancelled(documents, portcullis_async, portcullis_tenant):
    set_quota(documents, portcullis_tenant, 3)
    page_in_time = portcullis_async.permitted_page(
        *ANN, fetch=lambda query: asyncio.to_thread(select, query), id_of=id_of, size=5
    )
    with pytest.raises(TimeoutError):
        asyncio.run(asyncio.wait_for(page_in_time, 1))


def test_a_pseudonym_is_no_id(connect, fake_node):
    def erased(*_):
        yield LookupResourcesResponse(resources=[{"resource": "document:~" + "a" * 40}]).SerializeToString()

    assert connect(fake_node("Lookups", ListResources=erased)).permitted_ids(*ANN, limit=1) == []


@pytest.mark.parametrize(
    "call",
    [
        lambda client: page(client, size=0),
        lambda client: page(client, size=1_001),
        lambda client: page(client, scan_limit=-1),
        lambda client: page(client, id_of=lambda _: ""),
        lambda client: page(client, lambda _: range(COUNT)),
        lambda client: client.check_batch([], purpose="list"),
        lambda client: client.permitted_ids(*ANN, limit=None),
        lambda client: client.permitted_ids(*ANN, limit=1, within=None),
    ],
)
def test_wrong_arguments(connect, dead_endpoint, call):
    with pytest.raises(UsageError):
        call(connect(dead_endpoint))
