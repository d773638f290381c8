"""Decides from the API's descriptors how each method is attempted, and completes its requests."""

import functools
import uuid
from dataclasses import dataclass, replace
from typing import Any

from google.protobuf import descriptor_pool, message_factory

from .v1 import options_pb2
from .v1.relationships_pb2 import RelationshipUpdate, WriteRelationshipsRequest

# A node of 0.6.0 or earlier ignores the fields that it does not know, although they may narrow or guard a call. A request
# that sets a field with the option `since` therefore goes to a path that only later nodes serve.
STRICT_SUFFIX = ".strict"
STREAM_TIMEOUT_S = 300.0


@dataclass(frozen=True)
class Method:
    path: str
    response_class: Any
    takes_tenant: bool
    is_decision: bool
    is_write: bool
    is_repeatable: bool
    is_keyed: bool
    is_removal: bool
    # The deadline of a stream, in seconds.
    lifetime: float | None
    # A field of the request that an older node would ignore.
    recent_field: str | None = None

    def prepare(self, request: Any, tenant: str) -> tuple[Method, Any]:
        """Returns the method as it applies to this request, and a copy with the tenant and an idempotency key."""
        # The caller may reuse its message for another write, which needs another key.
        copy = type(request)()
        copy.CopyFrom(request)
        if self.takes_tenant and not copy.tenant:
            copy.tenant = tenant
        if self.is_keyed and not copy.options.idempotency_key:
            copy.options.idempotency_key = uuid.uuid4().hex
        method = self
        if isinstance(copy, WriteRelationshipsRequest) and any(map(_may_remove, copy.updates)):
            method = replace(method, is_removal=True)
        return method.for_fields_of(copy), copy

    def for_fields_of(self, request: Any) -> Method:
        """Returns the method at its strict path, if the request needs that."""
        if self.recent_field is None and (field := _recent_field(request)):
            return replace(self, path=self.path + STRICT_SUFFIX, recent_field=field)
        return self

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
    declared = descriptor.GetOptions().Extensions
    method_class = declared[options_pb2.method_class]
    is_read = method_class == options_pb2.METHOD_CLASS_READ
    is_removal = method_class == options_pb2.METHOD_CLASS_REMOVAL
    is_repeatable_write = is_removal or method_class == options_pb2.METHOD_CLASS_REPEATABLE_WRITE
    return Method(
        path=path,
        response_class=message_factory.GetMessageClass(descriptor.output_type),
        # In the audit log, the tenant is a filter.
        takes_tenant="tenant" in fields and service != "portcullis.v1.Audit",
        is_decision=declared[options_pb2.is_decision],
        is_write=not is_read,
        is_repeatable=is_read or is_repeatable_write,
        is_keyed=has_options and is_repeatable_write,
        is_removal=is_removal,
        lifetime=None if declared[options_pb2.is_endless] else STREAM_TIMEOUT_S,
    )


def _recent_field(message: Any) -> str | None:
    """Returns the name of a field with the option `since` that is set at any depth."""
    if not (candidates := _candidates(message.DESCRIPTOR)):
        return None
    for field, value in message.ListFields():
        if field not in candidates:
            continue
        if _is_recent(field):
            return str(field.full_name)
        for inner in value if field.is_repeated else [value]:
            if found := _recent_field(inner):
                return found
    return None


@functools.cache
def _candidates(message_type: Any) -> frozenset[Any]:
    """Returns the fields that have the option `since`, or can contain one that has it. Most types have none."""
    return frozenset(field for field in message_type.fields if _leads_to_recent(field, set()))


def _leads_to_recent(field: Any, seen: set[Any]) -> bool:
    if _is_recent(field):
        return True
    if field.message_type is None or field.message_type in seen:
        return False
    seen.add(field.message_type)
    return any(_leads_to_recent(inner, seen) for inner in field.message_type.fields)


def _is_recent(field: Any) -> bool:
    return bool(field.GetOptions().HasExtension(options_pb2.since))


def _may_remove(update: RelationshipUpdate) -> bool:
    is_qualified = update.operation == RelationshipUpdate.OPERATION_TOUCH and update.relationship.endswith("]")
    return is_qualified or update.operation == RelationshipUpdate.OPERATION_DELETE
