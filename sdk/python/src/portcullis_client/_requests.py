"""Builds the requests of the typed methods, for both clients."""

import json
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from types import EllipsisType
from typing import Any, NamedTuple, TypedDict

from ._cursors import Cursor, LookupCursor, WatchCursor
from ._errors import UsageError
from ._methods import Method, method_at
from ._objects import parse_object
from ._settings import Seconds, unless_empty
from .v1 import (
    access_requests_pb2,
    authorization_pb2,
    common_pb2,
    contextual_pb2,
    grants_pb2,
    lookups_pb2,
    relationships_pb2,
    roles_pb2,
    schemas_pb2,
    watch_pb2,
)
from .v1.common_pb2 import Consistency, RelationshipFilter

Json = Mapping[str, Any]
Request = tuple[Method, Any]
# An argument that narrows a call. `...` leaves it out.
Selector = str | EllipsisType


class Check(NamedTuple):
    """One check of a batch, or a guard. `context` has the parameters of caveats."""

    subject: str
    permission: str
    resource: str
    context: Json | None = None


class WriteOptions(TypedDict, total=False):
    """The keyword arguments of every write. Without `idempotency_key`, the client makes one for this call's retries.

    With `only_if`, the write commits only if those checks allow at the revision just before its own.
    """

    only_if: Check | Iterable[Check]
    reason: str
    idempotency_key: str
    preconditions: Iterable[common_pb2.Precondition]
    metadata: Json


def check(item: Check, relationships: Iterable[str], consistency: Consistency | None) -> Request:
    fields: dict[str, Any] = {"item": _item(*item), "consistency": consistency}
    # The contextual methods need another right, even without relationships.
    if contextual := _list("relationships", relationships):
        request = contextual_pb2.CheckContextualRequest(relationships=contextual, **fields)
        return _method("ContextualAuthorization/CheckContextual"), request
    return _method("Authorization/Check"), authorization_pb2.CheckRequest(**fields)


def check_batch(checks: Iterable[Check], relationships: Iterable[str], consistency: Consistency | None) -> Request:
    fields: dict[str, Any] = {"items": [_item(*item) for item in checks], "consistency": consistency}
    if contextual := _list("relationships", relationships):
        request = contextual_pb2.BatchCheckContextualRequest(relationships=contextual, **fields)
        return _method("ContextualAuthorization/BatchCheckContextual"), request
    return _method("Authorization/BatchCheck"), authorization_pb2.BatchCheckRequest(**fields)


def lookup_resources(
    tenant: str,
    within: Selector,
    context: Json | None,
    relationships: Iterable[str],
    strict: bool | None,
    **fields: Any,
) -> LookupCursor:
    scope = narrowing("within", within)
    fields["relationships"] = _list("relationships", relationships)
    request = lookups_pb2.ListResourcesRequest(tenant=tenant, within=scope, context=_json(context), **fields)
    return LookupCursor(_method("Lookups/ListResources"), request, strict)


def lookup_subjects(
    tenant: str, context: Json | None, relationships: Iterable[str], strict: bool | None, **fields: Any
) -> LookupCursor:
    fields["relationships"] = _list("relationships", relationships)
    request = lookups_pb2.ListSubjectsRequest(tenant=tenant, context=_json(context), **fields)
    return LookupCursor(_method("Lookups/ListSubjects"), request, strict)


def reusable(relationships: Iterable[str]) -> list[str]:
    """Returns contextual relationships for several calls. The first would exhaust an iterator, and a ban could be lost."""
    return _list("relationships", relationships)


def page(size: int, token: str | None) -> dict[str, Any]:
    # A node takes 0 for no limit.
    if not isinstance(size, int) or not 0 < size < 2**32:
        raise UsageError(f"`page_size` is `{size!r}`: give a positive 32-bit integer")
    return {"page_size": size, "page_token": unless_empty("page_token", token)}


def narrowing(name: str, value: str | EllipsisType) -> str:
    """Returns the field for an argument without which a call covers more, so that `None` must not stand for it."""
    if value is None:
        raise UsageError(f"`{name}` is `None`: give a value, or leave it out")
    return "" if value is ... else unless_empty(name, value)


def grant(
    duration: Seconds | None,
    start: datetime | None,
    end: datetime | None,
    tags: Iterable[str],
    id: str | None,
    options: WriteOptions,
    **fields: Any,
) -> Request:
    fields["id"] = unless_empty("id", id)
    request = grants_pb2.CreateGrantRequest(tags=_list("tags", tags), options=_options(**options), **fields)
    if duration is not None and end is not None:
        raise UsageError("give either `duration` or `end`")
    if duration is not None:
        request.duration.FromTimedelta(_timedelta(duration))
    for name, moment in [("start", start), ("end", end)]:
        if moment is not None:
            if moment.utcoffset() is None:
                raise UsageError(f"`{name}` has no time zone: give one, as in `datetime.now(UTC)`")
            getattr(request, name).FromDatetime(moment)
    return _method("Grants/CreateGrant"), request


def revoke(ids: Iterable[str], options: WriteOptions) -> Request:
    return _method("Grants/RevokeGrants"), grants_pb2.RevokeGrantsRequest(ids=ids, options=_options(**options))


def write(create: Iterable[str], touch: Iterable[str], delete: Iterable[str], options: WriteOptions) -> Request:
    request = relationships_pb2.WriteRelationshipsRequest(options=_options(**options))
    for name, relationships in [("create", create), ("touch", touch), ("delete", delete)]:
        for relationship in _list(name, relationships):
            request.updates.add(operation=f"OPERATION_{name.upper()}", relationship=relationship)
    return _method("Relationships/WriteRelationships"), request


def read(consistency: Consistency | None, **fields: Selector) -> Request:
    request = relationships_pb2.ReadRelationshipsRequest(filter=_filter(**fields), consistency=consistency)
    return _method("Relationships/ReadRelationships"), request


def delete(options: WriteOptions, **fields: Selector) -> Request:
    request = relationships_pb2.DeleteRelationshipsRequest(filter=_filter(**fields), options=_options(**options))
    return _method("Relationships/DeleteRelationships"), request


def replace_subjects(resource: str, relation: str, subjects: Iterable[str], options: WriteOptions) -> Request:
    request = relationships_pb2.ReplaceSubjectsRequest(
        resource=resource, relation=relation, subjects=_list("subjects", subjects), options=_options(**options)
    )
    return _method("Relationships/ReplaceSubjects"), request


def delete_object(name: str, options: WriteOptions) -> Request:
    request = relationships_pb2.DeleteObjectRequest(object=name, options=_options(**options))
    return _method("Relationships/DeleteObject"), request


def watch(tenant: str, since: str | None, object_types: Iterable[str], **fields: Any) -> Cursor:
    types = _list("object_types", object_types)
    request = watch_pb2.WatchRequest(tenant=tenant, since=unless_empty("since", since), object_types=types, **fields)
    return WatchCursor(_method("Watch/WatchInParts"), request)


def write_schema(schema: str, options: WriteOptions) -> Request:
    # Protobuf would send an empty schema, which removes the stored one.
    if schema is None:
        raise UsageError("`schema` is `None`: give its text")
    return _method("Schemas/WriteSchema"), schemas_pb2.WriteSchemaRequest(schema=schema, options=_options(**options))


def create_role(id: str, permissions: Iterable[str], inherits: Iterable[str], options: WriteOptions) -> Request:
    request = roles_pb2.CreateRoleRequest(
        id=id,
        permissions=_list("permissions", permissions),
        inherits=_list("inherits", inherits),
        options=_options(**options),
    )
    return _method("Roles/CreateRole"), request


def update_role(
    id: str, permissions: Iterable[str], inherits: Iterable[str] | EllipsisType, options: WriteOptions
) -> Request:
    request = roles_pb2.EditRoleRequest(
        id=id, permissions=_list("permissions", permissions), options=_options(**options)
    )
    request.update_mask.paths.append("permissions")
    if inherits is not ...:
        request.inherits.extend(_list("inherits", inherits))
        request.update_mask.paths.append("inherits")
    return _method("Roles/EditRole"), request


def delete_role(id: str, options: WriteOptions) -> Request:
    return _method("Roles/DeleteRole"), roles_pb2.DeleteRoleRequest(id=id, options=_options(**options))


def request_access(
    entitlement: str, scope: str | EllipsisType, duration: Seconds | None, ticket: str | None, options: WriteOptions
) -> Request:
    request = access_requests_pb2.CreateAccessRequestRequest(
        entitlement=entitlement,
        scope=narrowing("scope", scope),
        ticket=unless_empty("ticket", ticket),
        options=_options(**options),
    )
    if duration is not None:
        request.duration.FromTimedelta(_timedelta(duration))
    return _method("AccessRequests/CreateAccessRequest"), request


def get_request(id: str) -> Request:
    return _method("AccessRequests/GetApprovalStatus"), access_requests_pb2.GetAccessRequestRequest(id=id)


def requests_to_review() -> Request:
    return _method("AccessRequests/ListApprovalStatuses"), access_requests_pb2.ListAccessRequestsRequest(to_review=True)


def approve_request(id: str, digest: str, duration: Seconds | None, options: WriteOptions) -> Request:
    request = access_requests_pb2.ApproveAccessRequestRequest(
        id=id, permissions_digest=digest, options=_options(**options)
    )
    if duration is not None:
        request.duration.FromTimedelta(_timedelta(duration))
    return _method("AccessRequests/ApproveAccessRequest"), request


def deny_request(id: str, options: WriteOptions) -> Request:
    request = access_requests_pb2.ReviewAccessRequestRequest(
        id=id, verdict=access_requests_pb2.VERDICT_DENY, options=_options(**options)
    )
    return _method("AccessRequests/ReviewAccessRequest"), request


def _timedelta(duration: Seconds) -> timedelta:
    return duration if isinstance(duration, timedelta) else timedelta(seconds=duration)


def _method(name: str) -> Method:
    return method_at(f"/portcullis.v1.{name}")


def _item(subject: str, permission: str, resource: str, context: Json | None = None) -> authorization_pb2.CheckItem:
    return authorization_pb2.CheckItem(
        subject=subject, permission=permission, resource=resource, context=_json(context)
    )


def _options(
    *,
    only_if: Check | Iterable[Check] | EllipsisType = ...,
    reason: str = "",
    idempotency_key: str | None = None,
    preconditions: Iterable[common_pb2.Precondition] = (),
    metadata: Json | None = None,
) -> common_pb2.WriteOptions:
    key = unless_empty("idempotency_key", idempotency_key)
    guards = () if only_if is ... else _guards(only_if)
    return common_pb2.WriteOptions(
        reason=reason, idempotency_key=key, preconditions=[*guards, *(preconditions or ())], metadata=_json(metadata)
    )


def _guards(only_if: Check | Iterable[Check]) -> list[common_pb2.Precondition]:
    checks = [only_if] if isinstance(only_if, Check) else list(only_if or ())
    if not checks or not all(isinstance(each, Check) for each in checks):
        raise UsageError("`only_if` must be a `Check`, or a list of them that is not empty")
    guards = []
    for subject, permission, resource, context in checks:
        guard = f"check:{resource}#{permission}@{subject}"
        # A separator in a name would make it another check.
        if " " in guard or "#" in resource or "@" in permission:
            raise UsageError(f"`{subject} {permission} {resource}` is not a check: escape its IDs with `object_ref`")
        guard += f" {_json(context)}" if context else ""
        guards.append(common_pb2.Precondition(grant=guard, expectation=common_pb2.Precondition.EXPECTATION_EXISTS))
    return guards


def _filter(resource: Selector, resource_type: Selector, relation: Selector, subject: Selector) -> RelationshipFilter:
    selected = RelationshipFilter(
        resource_type=narrowing("resource_type", resource_type),
        relation=narrowing("relation", relation),
        subject=narrowing("subject", subject),
    )
    if name := narrowing("resource", resource):
        if selected.resource_type:
            raise UsageError("give either `resource` or `resource_type`")
        # An empty ID would select every resource of the type.
        parse_object(name)
        selected.resource_type, _, selected.resource_id = name.partition(":")
    return selected


def _list(name: str, values: Iterable[str]) -> list[str]:
    if isinstance(values, str) or values is None:
        raise UsageError(f"`{name}` must be a list of strings, not `{type(values).__name__}`")
    return list(values)


def _json(value: Json | None) -> str:
    if value is None:
        return ""
    try:
        return json.dumps(dict(value), allow_nan=False, default=_json_time)
    except (TypeError, ValueError) as error:
        raise UsageError(f"a context or metadata must be a mapping that JSON can represent: {error}") from None


def _json_time(value: object) -> str:
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f}s"
    if isinstance(value, datetime) and value.utcoffset() is not None:
        return value.isoformat()
    raise TypeError(
        "a `datetime` needs a time zone" if isinstance(value, datetime) else f"found `{type(value).__name__}`"
    )
