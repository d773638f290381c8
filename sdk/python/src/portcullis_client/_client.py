"""The blocking client. Do not edit it: `generate.py` makes it from `_async_client.py`."""

import copy
import time
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from datetime import datetime
from functools import partial
from types import EllipsisType
from typing import Any, Literal, Self, Unpack, cast
from uuid import UUID

import grpc

from . import _requests as requests
from . import _results as results
from ._channel import Channel
from ._cursors import LookupCursor
from ._errors import Error
from ._lists import (
    SCAN_ROWS_DEFAULT,
    WAIT_DEFAULT_S,
    Fetch,
    OnError,
    QuotaWait,
    RowPage,
    Scan,
    positive,
    too_many_ids,
)
from ._objects import object_ref
from ._requests import Check, Json, Selector, WriteOptions
from ._results import Decision, FoundResource, FoundSubject, Page
from ._security import File
from ._settings import Seconds, Settings, seconds
from ._transport import Transport
from .v1.access_requests_pb2 import AccessRequest, ApprovalStatus
from .v1.common_pb2 import Consistency, Grant, Position, RelationshipFilter, Role
from .v1.grants_pb2 import RevokeGrantsResponse
from .v1.relationships_pb2 import (
    DeleteObjectResponse,
    DeleteRelationshipsResponse,
    ReplaceSubjectsResponse,
    WriteRelationshipsResponse,
)
from .v1.watch_pb2 import ChangeKind, WatchResponse


class Client:
    """A client for a cluster. Threads can share it. It connects on first use.

    `endpoints` are `host:port`, nearest first, as a list or separated by commas. `ca_file` enables TLS, which `api_key`,
    `token`, `server_name` and a client certificate require. `token` is called for every call, so it should cache.
    `timeout` covers all attempts of a call, and defaults to 5 s. While it has that value, a removal is repeated for 20 s,
    unless `removal_timeout` is set. Durations are seconds or a `timedelta`.

    Subjects and resources are strings such as `user:alice`. Build them from an application's IDs with `object_ref`.
    The `relationships` of a check or a lookup are contextual: they hold for that call only, such as the groups in a token.

    It works after a fork, unless a call or a stream was in progress. Its calls in the child then raise `UsageError`.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        tenant: str | None = None,
        ca_file: File | None = None,
        server_name: str | None = None,
        certificate_file: File | None = None,
        key_file: File | None = None,
        api_key: str | None = None,
        token: Callable[[], str] | None = None,
        timeout: Seconds | None = None,
        removal_timeout: Seconds | None = None,
        max_decision_age: Seconds = 5.0,
    ) -> None:
        self._settings = Settings.parse(
            endpoints,
            tenant=tenant,
            ca_file=ca_file,
            server_name=server_name,
            certificate_file=certificate_file,
            key_file=key_file,
            api_key=api_key,
            token=token,
            timeout=timeout,
            removal_timeout=removal_timeout,
            max_decision_age=max_decision_age,
        )
        self._transport = Transport()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections, also for the clients that share them, and ends their calls with an error."""
        self._transport.close()

    def for_tenant(self, tenant: str) -> Self:
        """Returns a client for another tenant that shares this client's connections."""
        other = copy.copy(self)
        other._settings = self._settings.for_tenant(tenant)
        return other

    def acting_for(self, subject: str) -> Self:
        """Returns a client whose calls have that subject's identity and rights. It needs the right `impersonate`."""
        other = copy.copy(self)
        other._settings = self._settings.acting_for(subject)
        return other

    @property
    def channel(self) -> grpc.Channel:
        """The channel for the stubs in `portcullis_client.v1`, with this client's tenant, credential, failover and errors.

        Their calls take only a request, `timeout` and `metadata`.
        """
        return cast(grpc.Channel, Channel(self._transport, self._settings))

    def is_allowed(
        self,
        subject: str,
        permission: str,
        resource: str,
        *,
        context: Json | None = None,
        relationships: Iterable[str] = (),
    ) -> bool:
        """Returns whether the subject has the permission. A conditional decision is false, and a failure raises."""
        decision = self.check(subject, permission, resource, context=context, relationships=relationships)
        return decision.allowed

    def check(
        self,
        subject: str,
        permission: str,
        resource: str,
        *,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        consistency: Consistency | None = None,
    ) -> Decision:
        """Returns the full decision. `context` has the parameters of caveats."""
        request = requests.check(Check(subject, permission, resource, context), relationships, consistency)
        return results.decision(self._transport.unary(self._settings, *request))

    def check_batch(
        self,
        checks: Iterable[Check],
        *,
        relationships: Iterable[str] = (),
        consistency: Consistency | None = None,
        purpose: Literal["filter"] | None = None,
    ) -> list[Decision]:
        """Evaluates up to 10,000 checks at one revision. One that fails has the outcome `ERROR`.

        `purpose="filter"` marks checks that only decide what to show, so that their denials raise no alerts.
        """
        settings = self._settings if purpose is None else self._settings.with_purpose(purpose)
        method, request = requests.check_batch(checks, relationships, consistency)
        return results.decisions(self._transport.unary(settings, method, request), len(request.items))

    def lookup_resources(
        self,
        subject: str,
        permission: str,
        resource_type: str,
        *,
        within: Selector = ...,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        include_conditional: bool = False,
        strict: bool | None = None,
        consistency: Consistency | None = None,
    ) -> Generator[FoundResource]:
        """Yields the resources on which the subject has the permission, in ID order, and resumes if a node fails.

        `within` limits them to an object and its descendants. A type that the schema lacks is an error, unless `strict`
        is false. If it is true, a tenant without a schema is an error too.
        """
        cursor = requests.lookup_resources(
            self._settings.tenant,
            within,
            context,
            relationships,
            subject=subject,
            permission=permission,
            resource_type=resource_type,
            strict=strict,
            consistency=consistency,
        )
        with closing(self._look_up(cursor)) as messages:
            for message in messages:
                yield from results.resources(message, include_conditional)

    def lookup_subjects(
        self,
        resource: str,
        permission: str,
        subject_type: str,
        *,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        include_conditional: bool = False,
        strict: bool | None = None,
        consistency: Consistency | None = None,
    ) -> Generator[FoundSubject]:
        """Like `lookup_resources`, for the subjects of a type such as `user` or `group#member`. A wildcard comes last."""
        cursor = requests.lookup_subjects(
            self._settings.tenant,
            context,
            relationships,
            resource=resource,
            permission=permission,
            subject_type=subject_type,
            strict=strict,
            consistency=consistency,
        )
        with closing(self._look_up(cursor)) as messages:
            for message in messages:
                yield from results.subjects(message, include_conditional)

    def lookup_resources_page(
        self,
        subject: str,
        permission: str,
        resource_type: str,
        *,
        page_size: int,
        page_token: str | None = None,
        within: str | EllipsisType = ...,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        include_conditional: bool = False,
        strict: bool | None = None,
        consistency: Consistency | None = None,
    ) -> Page[FoundResource]:
        """Returns one page of `lookup_resources`. For the next, repeat the call with its `next_page_token`."""
        cursor = requests.lookup_resources(
            self._settings.tenant,
            within,
            context,
            relationships,
            subject=subject,
            permission=permission,
            resource_type=resource_type,
            strict=strict,
            consistency=consistency,
            **requests.page(page_size, page_token),
        )
        items, token = [], None
        for message in self._look_up(cursor):
            items += results.resources(message, include_conditional)
            token = message.next_page_token or None
        return Page(items, token)

    def lookup_subjects_page(
        self,
        resource: str,
        permission: str,
        subject_type: str,
        *,
        page_size: int,
        page_token: str | None = None,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        include_conditional: bool = False,
        strict: bool | None = None,
        consistency: Consistency | None = None,
    ) -> Page[FoundSubject]:
        """Returns one page of `lookup_subjects`. For the next, repeat the call with its `next_page_token`."""
        cursor = requests.lookup_subjects(
            self._settings.tenant,
            context,
            relationships,
            resource=resource,
            permission=permission,
            subject_type=subject_type,
            strict=strict,
            consistency=consistency,
            **requests.page(page_size, page_token),
        )
        items, token = [], None
        for message in self._look_up(cursor):
            items += results.subjects(message, include_conditional)
            token = message.next_page_token or None
        return Page(items, token)

    def permitted_page[Row](
        self,
        subject: str,
        permission: str,
        resource_type: str,
        *,
        fetch: Fetch[Row],
        id_of: Callable[[Row], str | int | UUID],
        size: int,
        after: Row | None = None,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        scan_limit: int = SCAN_ROWS_DEFAULT,
        on_error: OnError[Row] | None = None,
        max_wait: Seconds = WAIT_DEFAULT_S,
    ) -> RowPage[Row]:
        """Returns the next `size` rows, at most 1,000, that the subject may see. `after` ends the previous page.

        `fetch` answers a `RowQuery` from the application's database, in an order without ties. `id_of` returns the
        unescaped ID of a row's resource. One batch of checks allows all returned rows, after the last query.

        A row whose check fails is passed to `on_error` and left out. Without it, the error is raised. If `scan_limit`
        rows do not fill the page, this raises `ResourceExhaustedError` with the reason `LIST_LIMIT_EXCEEDED`.
        It waits for the tenant's quota, for at most `max_wait` in total.
        """
        scan, relationships = Scan(size, after, scan_limit, on_error), requests.reusable(relationships)
        wait = QuotaWait(seconds("max_wait", max_wait))
        while True:
            query = scan.query()
            rows = scan.to_check(fetch(query) if query else [])
            checks = [Check(subject, permission, object_ref(resource_type, id_of(row)), context) for row in rows]
            check = partial(self.check_batch, checks, relationships=relationships, purpose="filter")
            if page := scan.advance(_within_quota(wait, check) if checks else []):
                return page
            if not scan.ids_wanted:
                continue
            cursor = requests.lookup_resources(
                self._settings.tenant,
                ...,
                context,
                relationships,
                subject=subject,
                permission=permission,
                resource_type=resource_type,
                strict=None,
                **requests.page(scan.ids_wanted, scan.page_token),
            )
            ids, token = [], None
            try:
                for message in self._look_up(cursor, wait):
                    ids += results.permitted_ids(message)
                    token = message.next_page_token or None
            except Error as error:
                scan.lookup_failed(error)
            else:
                scan.add_ids(ids, token)

    def permitted_ids(
        self,
        subject: str,
        permission: str,
        resource_type: str,
        *,
        limit: int,
        within: str | EllipsisType = ...,
        context: Json | None = None,
        relationships: Iterable[str] = (),
        strict: bool | None = None,
        consistency: Consistency | None = None,
        max_wait: Seconds = WAIT_DEFAULT_S,
    ) -> list[str]:
        """Returns the unescaped IDs of all results of `lookup_resources`, for `id = ANY(…)`. None is conditional.

        If there are more than `limit`, this raises `ResourceExhaustedError` with the reason `LIST_LIMIT_EXCEEDED`.
        It waits for the tenant's quota, for at most `max_wait` in total.
        """
        positive("limit", limit)
        wait = QuotaWait(seconds("max_wait", max_wait))
        cursor = requests.lookup_resources(
            self._settings.tenant,
            within,
            context,
            relationships,
            subject=subject,
            permission=permission,
            resource_type=resource_type,
            strict=strict,
            consistency=consistency,
        )
        ids: list[str] = []
        with closing(self._look_up(cursor, wait)) as messages:
            for message in messages:
                ids += results.permitted_ids(message)
                if len(ids) > limit:
                    raise too_many_ids(subject, limit)
        return ids

    def grant(
        self,
        subject: str,
        role: str,
        scope: str,
        *,
        duration: Seconds | None = None,
        start: datetime | None = None,
        end: datetime | None = None,
        id: str | None = None,
        tags: Iterable[str] = (),
        **options: Unpack[WriteOptions],
    ) -> Grant:
        """Grants a role on an object and its descendants. Without `duration` or `end`, the grant is permanent."""
        request = requests.grant(duration, start, end, tags, id, options, subject=subject, role=role, scope=scope)
        response = self._transport.unary(self._settings, *request)
        return cast(Grant, response.grant)

    def revoke(self, *ids: str, **options: Unpack[WriteOptions]) -> RevokeGrantsResponse:
        """Revokes grants. Once this returns, no node allows access through them."""
        return cast(RevokeGrantsResponse, self._transport.unary(self._settings, *requests.revoke(ids, options)))

    def write_relationships(
        self,
        *,
        create: Iterable[str] = (),
        touch: Iterable[str] = (),
        delete: Iterable[str] = (),
        **options: Unpack[WriteOptions],
    ) -> WriteRelationshipsResponse:
        """Atomically applies up to 4 MiB of updates such as `document:plan#viewer@user:alice`, in this order.

        `create` fails if the relationship exists, and `touch` does not.
        """
        request = requests.write(create, touch, delete, options)
        return cast(WriteRelationshipsResponse, self._transport.unary(self._settings, *request))

    def read_relationships(
        self,
        *,
        resource: Selector = ...,
        resource_type: Selector = ...,
        relation: Selector = ...,
        subject: Selector = ...,
        consistency: Consistency | None = None,
    ) -> Generator[str]:
        """Yields the relationships that match every given field, in order. Each page of 1,000 has its own revision."""
        method, request = requests.read(
            consistency, resource=resource, resource_type=resource_type, relation=relation, subject=subject
        )
        while True:
            page = self._transport.unary(self._settings, method, request)
            yield from page.relationships
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def delete_relationships(
        self,
        *,
        resource: str | EllipsisType = ...,
        resource_type: str | EllipsisType = ...,
        relation: str | EllipsisType = ...,
        subject: str | EllipsisType = ...,
        **options: Unpack[WriteOptions],
    ) -> DeleteRelationshipsResponse:
        """Atomically deletes the relationships that match every given field, or none if more than 100,000 do.

        A field that is `None` is an error, because a missing value would otherwise match everything.
        """
        request = requests.delete(
            options, resource=resource, resource_type=resource_type, relation=relation, subject=subject
        )
        return cast(DeleteRelationshipsResponse, self._transport.unary(self._settings, *request))

    def replace_subjects(
        self, resource: str, relation: str, subjects: Iterable[str], **options: Unpack[WriteOptions]
    ) -> ReplaceSubjectsResponse:
        """Atomically makes these subjects the only ones in a relation, such as the `parent` of a moved document."""
        request = requests.replace_subjects(resource, relation, subjects, options)
        return cast(ReplaceSubjectsResponse, self._transport.unary(self._settings, *request))

    def delete_object(self, object: str, **options: Unpack[WriteOptions]) -> DeleteObjectResponse:
        """Atomically deletes the relationships, and revokes the grants, that name an object on either side."""
        request = requests.delete_object(object, options)
        return cast(DeleteObjectResponse, self._transport.unary(self._settings, *request))

    def watch(
        self,
        since: str | None = None,
        *,
        kinds: Iterable[ChangeKind.ValueType] = (),
        object_types: Iterable[str] = (),
        relationships: Iterable[RelationshipFilter] = (),
    ) -> Generator[WatchResponse]:
        """Yields each commit after the token `since` once, and a checkpoint without changes first and every second.

        Without `since`, it starts when the first message is requested. It resumes if a node fails, and raises if no node
        responds within the timeout. To continue later, pass the last message's `position.token`.
        """
        cursor = requests.watch(self._settings.tenant, since, object_types, kinds=kinds, relationships=relationships)
        return self._transport.stream(self._settings, cursor)

    def write_schema(self, schema: str, **options: Unpack[WriteOptions]) -> Position:
        """Replaces the tenant's schema."""
        response = self._transport.unary(self._settings, *requests.write_schema(schema, options))
        return cast(Position, response.position)

    def create_role(
        self, id: str, permissions: Iterable[str], *, inherits: Iterable[str] = (), **options: Unpack[WriteOptions]
    ) -> Role:
        """Creates a role with permissions such as `document#view`."""
        request = requests.create_role(id, permissions, inherits, options)
        response = self._transport.unary(self._settings, *request)
        return cast(Role, response.role)

    def update_role(
        self,
        id: str,
        permissions: Iterable[str],
        *,
        inherits: Iterable[str] | EllipsisType = ...,
        **options: Unpack[WriteOptions],
    ) -> Role:
        """Replaces a role's permissions and, if given, the roles that it inherits. This affects all of its grants."""
        request = requests.update_role(id, permissions, inherits, options)
        response = self._transport.unary(self._settings, *request)
        return cast(Role, response.role)

    def delete_role(self, id: str, **options: Unpack[WriteOptions]) -> Position:
        """Deletes a role that no live grant and no other role uses."""
        response = self._transport.unary(self._settings, *requests.delete_role(id, options))
        return cast(Position, response.position)

    def request_access(
        self,
        entitlement: str,
        *,
        scope: str | EllipsisType = ...,
        duration: Seconds | None = None,
        ticket: str | None = None,
        **options: Unpack[WriteOptions],
    ) -> AccessRequest:
        """Requests an entitlement's role for the caller. `scope` and `duration` default to those of the entitlement."""
        request = requests.request_access(entitlement, scope, duration, ticket, options)
        response = self._transport.unary(self._settings, *request)
        return cast(AccessRequest, response.request)

    def get_request(self, id: str) -> ApprovalStatus:
        """Returns an access request, with what a reviewer needs in order to approve it."""
        response = self._transport.unary(self._settings, *requests.get_request(id))
        return cast(ApprovalStatus, response.status)

    def requests_to_review(self) -> Generator[ApprovalStatus]:
        """Yields the access requests that need the caller's review."""
        method, request = requests.requests_to_review()
        while True:
            page = self._transport.unary(self._settings, method, request)
            yield from page.statuses
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def approve_request(
        self, id: str, permissions_digest: str, *, duration: Seconds | None = None, **options: Unpack[WriteOptions]
    ) -> AccessRequest:
        """Approves a request, optionally for a shorter `duration`. It stays pending if it needs more approvals.

        The digest is that of the status which the reviewer saw. If the role has changed since, the call fails.
        """
        request = requests.approve_request(id, permissions_digest, duration, options)
        response = self._transport.unary(self._settings, *request)
        return cast(AccessRequest, response.request)

    def deny_request(self, id: str, **options: Unpack[WriteOptions]) -> AccessRequest:
        """Denies a request. It stays pending if its entitlement needs more denials."""
        response = self._transport.unary(self._settings, *requests.deny_request(id, options))
        return cast(AccessRequest, response.request)

    def _look_up(self, cursor: LookupCursor, wait: QuotaWait | None = None) -> Generator[Any]:
        while not cursor.is_complete:
            try:
                with closing(self._transport.stream(self._settings, cursor)) as messages:
                    yield from messages
            except Error as error:
                if cursor.relax(error):
                    continue
                if wait is None:
                    raise
                time.sleep(wait.pause_after(error))


def _within_quota[T](wait: QuotaWait, call: Callable[[], T]) -> T:
    while True:
        try:
            return call()
        except Error as error:
            time.sleep(wait.pause_after(error))
