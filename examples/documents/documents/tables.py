"""The application's tables."""

from typing import Literal

from portcullis_client import object_ref
from sqlalchemy import BigInteger, Engine, ForeignKey, Index, String, func, select
from sqlalchemy.dialects.postgresql import ARRAY
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

Kind = Literal["folder", "document"]
Relation = Literal["viewer", "editor"]
Operation = Literal["touch", "delete", "move", "delete_object"]

CREATE_TABLES_LOCK = 1


class Base(DeclarativeBase):
    pass


class Item(Base):
    """A folder or a document. IDs are never reused, so a new item cannot inherit the access of a deleted one."""

    __tablename__ = "items"
    __table_args__ = (Index("items_by_title", "kind", "title", "id"),)

    id: Mapped[str] = mapped_column(primary_key=True)
    kind: Mapped[Kind]
    title: Mapped[str]
    text: Mapped[str] = mapped_column(default="", deferred=True)
    owner: Mapped[str]
    parent_id: Mapped[str | None] = mapped_column(ForeignKey("items.id"), index=True)
    depth: Mapped[int]

    @property
    def ref(self) -> str:
        return object_ref(self.kind, self.id)


class Share(Base):
    __tablename__ = "shares"

    item_id: Mapped[str] = mapped_column(ForeignKey("items.id", ondelete="CASCADE"), primary_key=True)
    relation: Mapped[Relation] = mapped_column(primary_key=True)
    subject: Mapped[str] = mapped_column(primary_key=True)


class Change(Base):
    """A write that Portcullis has not confirmed yet.

    Insert it while holding the lock on its item's row, so that the IDs of one object's changes are in commit order.
    """

    __tablename__ = "outbox"

    id: Mapped[int] = mapped_column(BigInteger, primary_key=True)
    object: Mapped[str] = mapped_column(index=True)
    operation: Mapped[Operation]
    # Relationships to touch or delete, or the new parent.
    arguments: Mapped[list[str]] = mapped_column(ARRAY(String), default=list)

    @property
    def is_removal(self) -> bool:
        """Whether it only deletes. A move also adds a parent."""
        return self.operation in ("delete", "delete_object")

    def undoes(self, other: "Change") -> bool:
        """Whether another change of the same object is an earlier one of which this one leaves nothing."""
        is_unshare = (self.operation, other.operation) == ("delete", "touch") and self.arguments == other.arguments
        return other.id < self.id and (is_unshare or self.operation == "delete_object")


def create_tables(engine: Engine) -> None:
    with engine.begin() as connection:
        # Several processes may start at once.
        connection.execute(select(func.pg_advisory_xact_lock(CREATE_TABLES_LOCK)))
        Base.metadata.create_all(connection)
