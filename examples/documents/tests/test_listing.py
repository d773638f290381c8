"""Lists among 100,000 documents. The tests count work, and `-s` also prints how long each page took."""

import hashlib
import time
from collections import Counter

import pytest
from conftest import EXAMPLE, Api, ref
from documents.app import connect
from portcullis_client import Check, Client
from servers import WAIT_MAX_S, cli
from sqlalchemy import event

COUNT = 100_000
# Four documents have each title, and the order of IDs is unrelated to that of titles.
DOCUMENTS = sorted((f"Report {n // 4:05}", hashlib.sha256(str(n).encode()).hexdigest()[:32]) for n in range(COUNT))
VISIBLE = {
    "ten": DOCUMENTS[9_999::10_000],
    "nearly_all": [each for n, each in enumerate(DOCUMENTS) if n % 100],
    "all_but_the_first_1000": DOCUMENTS[1_000:],
    "one_in_a_hundred": DOCUMENTS[::100],
    "last_5000": DOCUMENTS[-5_000:],
    "nobody": [],
}


class Counting(Client):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.work = Counter()

    def check_batch(self, checks, **options):
        decisions = super().check_batch(checks, **options)
        self.work.update(calls=1, checks=len(decisions))
        return decisions

    def _look_up(self, cursor, wait=None):
        self.work.update(calls=1, lookups=not cursor.request.page_token)
        for message in super()._look_up(cursor, wait):
            self.work.update(results=len(message.resources))
            yield message


def relationships():
    yield "group:staff#member@user:nearly_all"
    for part in ["first", "rest"]:
        yield f"folder:open-{part}#viewer@group:staff#member"
        yield f"folder:closed-{part}#viewer@user:one_in_a_hundred"
    for folder in ["open-rest", "closed-rest"]:
        yield f"folder:{folder}#viewer@user:all_but_the_first_1000"
    for n, (_, id) in enumerate(DOCUMENTS):
        yield f"document:{id}#parent@folder:{'open' if n % 100 else 'closed'}-{'first' if n < 1_000 else 'rest'}"
    for user in ["ten", "last_5000"]:
        yield from (f"document:{id}#viewer@user:{user}" for _, id in VISIBLE[user])


def rows_read(plan):
    own = (plan["Actual Rows"] + plan.get("Rows Removed by Filter", 0)) * plan["Actual Loops"]
    return max([own, *map(rows_read, plan.get("Plans", []))])


@pytest.fixture(scope="module")
def large(postgres, portcullis_node):
    tenant, engine = portcullis_node.create_tenant(), connect(postgres.create_database())
    cli(portcullis_node, tenant, "apply", "-f", EXAMPLE / "authorization")
    cli(portcullis_node, tenant, "relationship", "import", "-", input="\n".join(relationships()), text=True)
    with Counting(portcullis_node.endpoint, tenant=tenant, timeout=WAIT_MAX_S, max_decision_age=WAIT_MAX_S) as client:
        api = Api(engine, client)
        api.client, api.queries = client, []
        with engine.begin() as connection, connection.connection.cursor() as cursor:
            with cursor.copy("COPY items (title, id, kind, text, owner, depth) FROM STDIN") as copy:
                for document in DOCUMENTS:
                    copy.write_row((*document, "document", "", "user:alice", 2))
            cursor.execute("ANALYZE items")
        event.listen(engine, "before_cursor_execute", lambda *call: api.queries.append(call[2:4]))
        yield api
    engine.dispose()


def page(api, user, **query):
    """Returns a page's documents, its cursor and the work that it took."""
    api.client.work.clear()
    api.queries.clear()
    began = time.perf_counter()
    body = api(user, "GET", "/documents", **query).json()
    elapsed, work = time.perf_counter() - began, api.client.work.copy()
    with api.engine.connect() as connection, connection.connection.cursor() as cursor:
        for statement, parameters in api.queries:
            [[[explained]]] = cursor.execute(f"EXPLAIN (ANALYZE, FORMAT JSON) {statement}", parameters)
            work.update(rows=rows_read(explained["Plan"]))
    print(f"{user}: {elapsed * 1000:.0f} ms, {dict(work)}")
    return [(each["title"], each["id"]) for each in body["documents"]], body["next"], work


@pytest.mark.parametrize(
    ("user", "work_max"),
    [
        ("ten", Counter(calls=3, lookups=1, results=10, checks=120, rows=120)),
        ("nobody", Counter(calls=2, lookups=1, checks=110, rows=110)),
        ("nearly_all", Counter(calls=1, checks=110, rows=110)),
        ("all_but_the_first_1000", Counter(calls=7, lookups=1, results=23_000, checks=1_600, rows=1_600)),
        ("one_in_a_hundred", Counter(calls=3, lookups=1, results=1_000, checks=160, rows=6_000)),
        ("last_5000", Counter(calls=5, lookups=1, results=5_000, checks=360, rows=COUNT + 2_000)),
    ],
)
def test_a_page_is_full_sorted_and_cheap(large, user, work_max):
    cursor = ""
    for start in range(0, 500, 50):
        documents, cursor, work = page(large, user, cursor=cursor)
        assert documents == VISIBLE[user][start : start + 50]
        assert work <= work_max
        assert (cursor is None) == (len(VISIBLE[user]) <= start + 50)
        if cursor is None:
            break


@pytest.mark.parametrize(("user", "limit"), [("ten", 1), ("ten", 3), ("ten", 10), ("one_in_a_hundred", 200)])
def test_paging_gives_every_document_once_and_no_empty_page(large, user, limit):
    listed, cursor = [], ""
    while cursor is not None:
        documents, cursor, _ = page(large, user, limit=limit, cursor=cursor)
        assert documents
        listed += documents
    assert listed == VISIBLE[user]


def test_a_late_page_costs_as_much_as_the_first(large):
    _, cursor, _ = page(large, "ten", limit=9)
    documents, _, work = page(large, "nearly_all", cursor=cursor)
    assert documents == [each for each in VISIBLE["nearly_all"] if each > VISIBLE["ten"][8]][:50]
    assert work <= Counter(calls=1, checks=110, rows=110)


def test_a_document_that_is_unshared_after_the_lookup_is_left_out(large, monkeypatch):
    shares = [f"document:{id}#viewer@user:bob" for _, id in DOCUMENTS[-2:]]
    large.client.write_relationships(touch=shares)
    lookup = large.client._look_up

    def lookup_then_unshare(*arguments):
        yield from lookup(*arguments)
        large.client.write_relationships(delete=shares[:1])

    monkeypatch.setattr(large.client, "_look_up", lookup_then_unshare)
    assert page(large, "bob")[0] == DOCUMENTS[-1:]


def test_a_count_is_exact_or_missing(large):
    users = ["nobody", "ten", "last_5000", "nearly_all"]
    assert [large(user, "GET", "/documents/count").json() for user in users] == [0, 10, 5_000, None]


def test_a_document_that_cannot_be_checked_does_not_break_a_list(api, portcullis, folder, document):
    portcullis.write_relationships(touch=[f"group:{n}#member@group:{n + 1}#member" for n in range(60)])
    portcullis.write_relationships(touch=["group:60#member@user:bob"])
    assert (
        api.share(document, "0", type="group")
        == api.share(api.create("alice", "document", "Plan", folder), "bob")
        == 204
    )
    assert portcullis.check_batch([Check("user:bob", "view", ref(document))])[0].error
    assert [each["title"] for each in api("bob", "GET", "/documents").json()["documents"]] == ["Plan"]


def test_an_old_cursor_shows_nothing_to_an_offboarded_user(api, portcullis_node, portcullis_tenant, folder):
    for title in ["é: b", "é: a", "é: c"]:
        api.create("alice", "document", title, folder)
    api.share(folder, "bob")
    cursor = api("bob", "GET", "/documents", limit=1).json()["next"]
    rest = api("bob", "GET", "/documents", cursor=cursor).json()["documents"]
    assert [each["title"] for each in rest] == ["é: b", "é: c"]
    cli(portcullis_node, portcullis_tenant, "offboard", "user:bob")
    assert api("bob", "GET", "/documents", cursor=cursor).json() == {"documents": [], "next": None}
