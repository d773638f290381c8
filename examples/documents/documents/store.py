"""Changes the tables, and records the matching change for Portcullis in the caller's transaction."""

from uuid import uuid4

from fastapi import HTTPException
from portcullis_client import object_ref
from sqlalchemy import delete, exists, select
from sqlalchemy.orm import Session

from .tables import Change, Item, Kind, Operation, Relation, Share

# A check fails beyond 50 levels, and with it the lookups of everybody with whom the folder is shared.
FOLDER_DEPTH_MAX = 20


def create(session: Session, kind: Kind, title: str, owner: str, folder_id: str | None) -> tuple[Item, Change]:
    item = Item(id=uuid4().hex, kind=kind, title=title, owner=owner, parent_id=folder_id, depth=1)
    relationships = [f"{item.ref}#owner@{owner}"]
    if folder_id is not None:
        folder = _lock_parent(session, folder_id)
        item.depth = folder.depth + 1
        if kind == "folder" and item.depth > FOLDER_DEPTH_MAX:
            raise HTTPException(409, f"folders can be nested at most {FOLDER_DEPTH_MAX} deep")
        relationships.append(f"{item.ref}#parent@{folder.ref}")
    session.add(item)
    return item, _record(session, item.ref, "touch", *relationships)


def move(session: Session, document_id: str, folder_id: str) -> Change:
    document, folder = lock(session, "document", document_id), _lock_parent(session, folder_id)
    document.parent_id, document.depth = folder.id, folder.depth + 1
    return _record(session, document.ref, "move", folder.ref)


def remove(session: Session, kind: Kind, id: str) -> Change:
    # Without a row, this repeats a deletion that is pending. A 404 would tell the caller that access has ended.
    if item := session.scalar(select(Item).filter_by(kind=kind, id=id).with_for_update()):
        if session.scalar(select(exists().where(Item.parent_id == id))):
            raise HTTPException(409, "the folder is not empty")
        session.delete(item)
    return _record(session, object_ref(kind, id), "delete_object")


def share(session: Session, kind: Kind, id: str, relation: Relation, subject: str) -> Change:
    item = lock(session, kind, id)
    session.merge(Share(item_id=id, relation=relation, subject=subject))
    return _record(session, item.ref, "touch", f"{item.ref}#{relation}@{subject}")


def unshare(session: Session, kind: Kind, id: str, relation: Relation, subject: str) -> Change:
    # The change is recorded even if a row is missing, since an earlier removal may still be pending.
    session.execute(select(Item.id).filter_by(kind=kind, id=id).with_for_update())
    session.execute(delete(Share).filter_by(item_id=id, relation=relation, subject=subject))
    ref = object_ref(kind, id)
    return _record(session, ref, "delete", f"{ref}#{relation}@{subject}")


def lock(session: Session, kind: Kind, id: str) -> Item:
    return _found(session.scalar(select(Item).filter_by(kind=kind, id=id).with_for_update()))


def get(session: Session, kind: Kind, id: str) -> Item:
    return _found(session.scalar(select(Item).filter_by(kind=kind, id=id)))


def _lock_parent(session: Session, id: str) -> Item:
    """Keeps the folder from being deleted, without blocking its other new children."""
    return _found(session.scalar(select(Item).filter_by(kind="folder", id=id).with_for_update(read=True)))


def _found(item: Item | None) -> Item:
    if item is None:
        raise HTTPException(404, "not found")
    return item


def _record(session: Session, object: str, operation: Operation, *arguments: str) -> Change:
    change = Change(object=object, operation=operation, arguments=list(arguments))
    session.add(change)
    return change
