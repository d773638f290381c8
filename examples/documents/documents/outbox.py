"""Applies committed changes to Portcullis, in order for each object.

A row lock lets one worker at a time apply an object's oldest change. It cannot stop a worker that has lost the lock, or
a request that is still in the network, from repeating a share after the unshare that follows it. So every attempt first
replaces the object's `fence` with a new token, and its write requires that token.
"""

import logging
from threading import Event
from typing import assert_never
from uuid import uuid4

from portcullis_client import Client, Error, UnavailableError, WriteOptions, object_ref
from portcullis_client.v1.common_pb2 import Precondition, RelationshipFilter
from sqlalchemy import Engine, func, select, text
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session

from .tables import Change

POLL_INTERVAL_S = 1.0
LOCK_WAIT_MAX_S = 10
# Frees the lock of a frozen worker. An attempt makes two calls, which the SDK repeats for up to 20 s each.
LOCK_HOLD_MAX_S = 60

logger = logging.getLogger(__name__)


class Outbox:
    def __init__(self, engine: Engine, client: Client) -> None:
        self._engine = engine
        self._client = client

    def flush(self, change: Change) -> bool:
        """Applies a committed change and the earlier ones of its object. Returns whether it is known to be in effect."""
        try:
            self._apply_through(change.object, change.id)
        except (Error, SQLAlchemyError) as error:
            logger.warning("a change of %s is pending: %s", change.object, error)
            return False
        return True

    def run(self, stop: Event) -> None:
        """Applies what requests left behind, until `stop` is set. Any number of processes may do so at once."""
        while not stop.wait(POLL_INTERVAL_S):
            try:
                self.sweep()
            except Exception:
                logger.exception("cannot apply the outbox")

    def sweep(self) -> None:
        with Session(self._engine) as session:
            pending = session.execute(select(Change.object, func.max(Change.id)).group_by(Change.object)).all()
        for object, last_id in pending:
            try:
                self._apply_through(object, last_id)
            except UnavailableError:
                # Every other object would wait for the same timeout.
                raise
            except (Error, SQLAlchemyError) as error:
                logger.error("the changes of %s are blocked: %s", object, error)

    def _apply_through(self, object: str, last_id: int) -> None:
        oldest = select(Change).where(Change.object == object, Change.id <= last_id).order_by(Change.id).limit(1)
        while True:
            # INVARIANT: a change is sent only after the deletion of the one before it has committed.
            with Session(self._engine) as session, session.begin():
                session.execute(text(f"SET LOCAL lock_timeout = '{LOCK_WAIT_MAX_S}s'"))
                session.execute(text(f"SET LOCAL idle_in_transaction_session_timeout = '{LOCK_HOLD_MAX_S}s'"))
                change = session.scalar(oldest.with_for_update())
                if change is None:
                    return
                fence = self._replace_fence(object)
                # This fails if the lock was lost. If it succeeds, the next holder's token will replace ours.
                session.delete(change)
                session.flush()
                self._send(change, {"preconditions": [fence]})

    def _replace_fence(self, object: str) -> Precondition:
        token = object_ref("attempt", uuid4())
        self._client.replace_subjects(object, "fence", [token])
        type, _, id = object.partition(":")
        fence = RelationshipFilter(resource_type=type, resource_id=id, relation="fence", subject=token)
        return Precondition(relationship=fence, expectation=Precondition.EXPECTATION_EXISTS)

    def _send(self, change: Change, options: WriteOptions) -> None:
        # Each of these can be applied twice in a row, as after a crash before the commit.
        match change.operation:
            case "touch":
                self._client.write_relationships(touch=change.arguments, **options)
            case "delete":
                self._client.write_relationships(delete=change.arguments, **options)
            case "move":
                self._client.replace_subjects(change.object, "parent", change.arguments, **options)
            case "delete_object":
                self._client.delete_object(change.object, **options)
            case unknown:
                assert_never(unknown)
