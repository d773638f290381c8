"""Applies committed changes to Portcullis, with the result that their order gives for each object.

Row locks let one worker at a time apply an object's changes. They cannot stop a worker that has lost its locks, or a
request that is still in the network, from repeating a share after the unshare that follows it, or the reverse. So every
write requires a token in the object's `fence`. An addition first replaces both tokens, and a removal deletes the one that
additions require.

A full disk or a quota refuses additions. So a removal only deletes, and goes before the additions that are pending.
"""

import logging
from threading import Event
from typing import NamedTuple, assert_never
from uuid import uuid4

from portcullis_client import Client, Error, UnavailableError, object_ref
from portcullis_client.v1.common_pb2 import Precondition, RelationshipFilter
from sqlalchemy import Engine, func, select, text
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session

from .tables import Change

POLL_INTERVAL_S = 1.0
LOCK_WAIT_MAX_S = 10
# Frees the lock of a frozen worker. An attempt makes two calls, which the SDK repeats for up to 20 s each.
LOCK_HOLD_MAX_S = 60
# Ends the token that additions require.
ADDING = "-adding"

logger = logging.getLogger(__name__)


class Fence(NamedTuple):
    """The tokens that an object's additions and its removals require."""

    adding: str | None
    removing: str | None


class Outbox:
    def __init__(self, engine: Engine, client: Client) -> None:
        self._engine = engine
        self._client = client

    def flush(self, change: Change) -> bool:
        """Applies a committed change, after those that must precede it. Returns whether it is known to be in effect."""
        try:
            while change.id in self._apply_next(change.object, change.id):
                pass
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
                while self._apply_next(object, last_id):
                    pass
            except UnavailableError:
                # Every other object would wait for the same timeout.
                raise
            except (Error, SQLAlchemyError) as error:
                logger.error("the changes of %s are blocked: %s", object, error)

    def _apply_next(self, object: str, last_id: int) -> list[int]:
        """Applies one of an object's changes up to `last_id`. Returns the IDs of those that remain."""
        query = select(Change).where(Change.object == object, Change.id <= last_id).order_by(Change.id)
        # INVARIANT: a change is sent only after the deletion of the one sent before it has committed.
        with Session(self._engine) as session, session.begin():
            session.execute(text(f"SET LOCAL lock_timeout = '{LOCK_WAIT_MAX_S}s'"))
            session.execute(text(f"SET LOCAL idle_in_transaction_session_timeout = '{LOCK_HOLD_MAX_S}s'"))
            pending = session.scalars(query.with_for_update()).all()
            if not pending:
                return []
            change = next((each for each in pending if each.is_removal), pending[0])
            fence = self._read_fence(object) if change.is_removal else self._replace_fence(object)
            done = [each for each in pending if each is change or change.undoes(each)]
            for each in done:
                session.delete(each)
            # This fails if the lock was lost. If it succeeds, the next holder will find our tokens in place.
            session.flush()
            self._send(change, fence)
            return [each.id for each in pending if each not in done]

    def _replace_fence(self, object: str) -> Fence:
        attempt = uuid4().hex
        adding, removing = object_ref("attempt", attempt + ADDING), object_ref("attempt", attempt)
        self._client.replace_subjects(object, "fence", [adding, removing])
        return Fence(adding, removing)

    def _read_fence(self, object: str) -> Fence:
        tokens = [each.partition("@")[2] for each in self._client.read_relationships(resource=object, relation="fence")]
        adding = next((token for token in tokens if token.endswith(ADDING)), None)
        return Fence(adding, next((token for token in tokens if token != adding), None))

    def _send(self, change: Change, fence: Fence) -> None:
        required = [_precondition(change.object, fence.removing if change.is_removal else fence.adding)]
        # Each of these can be applied twice in a row, as after a crash before the commit.
        match change.operation:
            case "touch":
                self._client.write_relationships(touch=change.arguments, preconditions=required)
            case "move":
                self._client.replace_subjects(change.object, "parent", change.arguments, preconditions=required)
            case "delete":
                token = [f"{change.object}#fence@{fence.adding}"] if fence.adding else []
                self._client.write_relationships(delete=[*change.arguments, *token], preconditions=required)
            case "delete_object":
                self._client.delete_object(change.object, preconditions=required)
            case unknown:
                assert_never(unknown)


def _precondition(object: str, token: str | None) -> Precondition:
    """Requires the token, or without one that the object has no fence."""
    type, _, id = object.partition(":")
    fence = RelationshipFilter(resource_type=type, resource_id=id, relation="fence", subject=token or "")
    expectation = Precondition.EXPECTATION_EXISTS if token else Precondition.EXPECTATION_MISSING
    return Precondition(relationship=fence, expectation=expectation)
