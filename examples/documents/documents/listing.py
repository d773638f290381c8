"""Finds the documents that a user may view, in the order of their titles.

PostgreSQL knows the order, and Portcullis the access. Checking rows in order is fast for a user who sees most of them,
and sorting the result of a lookup is fast for one who sees few. The two take turns until either has the page.
"""

import logging
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import NamedTuple

from portcullis_client import Check, Client, object_ref
from sqlalchemy import ColumnElement, String, any_, literal, select, true, tuple_
from sqlalchemy.dialects.postgresql import ARRAY
from sqlalchemy.orm import Session

from .tables import Item

CHECKS_PER_BATCH_MAX = 2_000
# Reading a lookup's result costs less than fetching and checking a row.
LOOKUP_RESULTS_PER_CHECK = 4

logger = logging.getLogger(__name__)


class Entry(NamedTuple):
    """A document in the list. The fields are in the order of sorting."""

    title: str
    id: str


def visible_documents(session: Session, client: Client, user: str, after: Entry | None, count: int) -> list[Entry]:
    """Returns the first `count` documents after `after` that a check allows now, or all of them if there are fewer."""
    page: list[Entry] = []
    size = 2 * count
    found: list[str] = []
    among: ColumnElement[bool] = true()
    is_lookup_complete = False
    # The lookup starts only when its first result is read.
    with closing(client.lookup_resources(user, "view", "document")) as lookup:
        while True:
            rows = _next_rows(session, among, after, size)
            page += _allowed(client, user, rows)
            if len(page) >= count or len(rows) < size:
                return page[:count]
            after = rows[-1]
            if is_lookup_complete:
                continue
            wanted = LOOKUP_RESULTS_PER_CHECK * size
            results = [each.id for each in islice(lookup, wanted)]
            found += results
            is_lookup_complete = len(results) < wanted
            if is_lookup_complete:
                among, size = Item.id == any_(literal(found, ARRAY(String))), count
            else:
                size = min(2 * size, CHECKS_PER_BATCH_MAX)


def _next_rows(session: Session, among: ColumnElement[bool], after: Entry | None, size: int) -> list[Entry]:
    query = select(Item.title, Item.id).where(Item.kind == "document", among).order_by(Item.title, Item.id).limit(size)
    if after is not None:
        query = query.where(tuple_(Item.title, Item.id) > after)
    return [Entry(*row) for row in session.execute(query)]


def _allowed(client: Client, user: str, rows: Sequence[Entry]) -> Iterator[Entry]:
    if not rows:
        return
    decisions = client.check_batch(Check(user, "view", object_ref("document", row.id)) for row in rows)
    for row, decision in zip(rows, decisions, strict=True):
        if decision.allowed:
            yield row
        elif decision.error:
            # Raising would let one document break the lists of users who cannot even see it.
            logger.error("cannot check document %s: %s", row.id, decision.error)
