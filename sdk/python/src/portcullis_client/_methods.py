"""Decides from the API's descriptors how each method is attempted, and completes its requests."""

import functools
import uuid
from dataclasses import dataclass, replace
from typing import Any

from google.protobuf import descriptor_pool, message_factory

from .v1.relationships_pb2 import RelationshipUpdate, WriteRelationshipsRequest

DECISIONS = ("BatchCheck", "Check", "Explain", "LookupPermissions")
READS = (*DECISIONS, "Export", "Get", "List", "Locate", "Lookup", "Prove", "Read", "Report", "StateHash", "Status")
READS_BY_NAME = ("ClassifyUpdates", "CreateBackup", "ValidateSchema", "Watch", "WatchCheck", "WatchInParts", "WhoAmI")
# A retry of these cannot return the first result, such as a new secret.
NOT_REPEATABLE = (
    "CreateJoinToken",
    "EraseSubject",
    "EraseSubjects",
    "ImportAuthority",
    "PruneAuditLog",
    "RotateAuthority",
    "RotateSigningKey",
)
# How the names of the writes that can remove access begin.
REMOVALS = (
    *("Apply", "Approve", "Block", "Cancel", "Complete", "CreateLock", "Deactivate", "Decide", "Delete", "Drop"),
    *("Edit", "Offboard", "Relinquish", "Replace", "Retract", "Review", "Revoke", "SetNotBefore", "SetRiskScore"),
    *("SetScim", "SetTransmitter", "Update", "Withdraw", "WriteRoutes", "WriteSchema"),
)
ENDLESS = ("StreamCheck", "Watch", "WatchCheck", "WatchInParts")
STREAM_TIMEOUT_S = 300.0


@dataclass(frozen=True)
class Method:
    path: str
    response_class: Any
    takes_tenant: bool
    is_decision: bool
    is_write: bool
    is_keyed: bool
    is_removal: bool
    # The deadline of a stream, in seconds.
    lifetime: float | None

    @property
    def is_repeatable(self) -> bool:
        return self.is_keyed or not self.is_write

    def prepare(self, request: Any, tenant: str) -> tuple[Method, Any]:
        """Returns the method as it applies to this request, and a copy with the tenant and an idempotency key."""
        # The caller may reuse its message for another write, which needs another key.
        copy = type(request)()
        copy.CopyFrom(request)
        if self.takes_tenant and not copy.tenant:
            copy.tenant = tenant
        if self.is_keyed and not copy.options.idempotency_key:
            copy.options.idempotency_key = uuid.uuid4().hex
        if isinstance(copy, WriteRelationshipsRequest) and any(map(_may_remove, copy.updates)):
            return replace(self, is_removal=True), copy
        return self, copy

    def encode(self, request: Any, index: int, tenant: str) -> bytes:
        """Serializes a message of a request stream. In an import, the first one sets the tenant for all."""
        if index == 0 or self.path.endswith("/StreamCheck"):
            _, request = self.prepare(request, tenant)
        return bytes(request.SerializeToString())


@functools.cache
def method_at(path: str) -> Method:
    """Returns the method at a path such as `/portcullis.v1.Grants/CreateGrant`."""
    service, name = path.removeprefix("/").split("/")
    descriptor = descriptor_pool.Default().FindServiceByName(service).methods_by_name[name]
    fields = descriptor.input_type.fields_by_name
    options = fields["options"].message_type if "options" in fields else None
    has_options = options is not None and options.name == "WriteOptions"
    is_read = not has_options and (name.startswith(READS) or name in READS_BY_NAME)
    returns_secret = any(field.name in ("key", "secret") for field in descriptor.output_type.fields)
    is_keyed = has_options and not (returns_secret or descriptor.client_streaming or name in NOT_REPEATABLE)
    return Method(
        path=path,
        response_class=message_factory.GetMessageClass(descriptor.output_type),
        # In the audit log, the tenant is a filter.
        takes_tenant="tenant" in fields and service != "portcullis.v1.Audit",
        is_decision=is_read and name.startswith(DECISIONS),
        is_write=not is_read,
        is_keyed=is_keyed,
        is_removal=is_keyed and name.startswith(REMOVALS),
        lifetime=None if name in ENDLESS else STREAM_TIMEOUT_S,
    )


def _may_remove(update: RelationshipUpdate) -> bool:
    is_qualified = update.operation == RelationshipUpdate.OPERATION_TOUCH and update.relationship.endswith("]")
    return is_qualified or update.operation == RelationshipUpdate.OPERATION_DELETE
