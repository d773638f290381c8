"""A FastAPI dependency that checks a permission before a route runs."""

import logging
from collections.abc import Awaitable, Callable
from typing import Annotated, Any

from fastapi import Depends, HTTPException
from fastapi.concurrency import run_in_threadpool
from fastapi.requests import HTTPConnection

from ._async_client import AsyncClient
from ._client import Client
from ._errors import Error, ResourceExhaustedError, UnavailableError, UsageError
from ._objects import object_ref
from ._results import Decision

__all__ = ["Guard"]

Dependency = Callable[..., Any]
logger = logging.getLogger(__name__)


class Guard:
    """Makes dependencies that answer 401 without a user, 403 on a denial, and 503 if no node can decide.

    Any other failure of the check, such as a misspelt permission or a rejected API key, is answered with 500.

    `client` is a client, or a dependency that returns one. `user` is a dependency that returns the authenticated user's
    ID, or `None`. The guard escapes all IDs.
    """

    def __init__(self, client: Client | AsyncClient | Dependency, user: Dependency, *, user_type: str = "user") -> None:
        object_ref(user_type, "id")
        self._client = client if callable(client) else _constant(client)
        self._user = user
        self._user_type = user_type

    def require(
        self,
        permission: str,
        resource_type: str,
        resource_id: str | Dependency = "id",
        *,
        context: Dependency | None = None,
        relationships: Dependency | None = None,
    ) -> Callable[..., Awaitable[Decision]]:
        """Returns a dependency for `Depends`.

        `resource_id` is the name of a path parameter, or a dependency that returns the ID. A parameter is used as it is
        spelled in the path, so use a dependency if the route converts it, as from `007` to 7. `context` is a dependency
        that returns the parameters of caveats, and `relationships` one that returns a list of contextual relationships.
        """
        object_ref(resource_type, "id")
        id_source = _path_parameter(resource_id) if isinstance(resource_id, str) else resource_id
        context_source = context or _constant(None)
        relationships_source = relationships or _constant(())

        async def authenticated(user: Annotated[Any, Depends(self._user)]) -> Any:
            if user is None or user == "":
                raise HTTPException(401, "not authenticated")
            return user

        async def authorize(
            user: Annotated[Any, Depends(authenticated)],
            id: Annotated[Any, Depends(id_source)],
            parameters: Annotated[Any, Depends(context_source)],
            contextual: Annotated[Any, Depends(relationships_source)],
            client: Annotated[Any, Depends(self._client)],
        ) -> Decision:
            try:
                question = (object_ref(self._user_type, user), permission, object_ref(resource_type, id))
            except UsageError as error:
                # No relationship or grant can name such an ID.
                logger.warning("denied `%s` on a `%s`: %s", permission, resource_type, error)
                raise HTTPException(403, "forbidden") from error
            try:
                if isinstance(client, AsyncClient):
                    decision = await client.check(*question, context=parameters, relationships=contextual)
                else:
                    decision = await run_in_threadpool(
                        client.check, *question, context=parameters, relationships=contextual
                    )
            except Error as error:
                logger.error("cannot check `%s` on a `%s`: %s", permission, resource_type, error)
                if isinstance(error, UnavailableError | ResourceExhaustedError):
                    raise HTTPException(503, "try again later") from error
                raise HTTPException(500, "internal server error") from error
            if not decision.allowed:
                raise HTTPException(403, "forbidden")
            return decision

        return authorize


def _constant(value: object) -> Dependency:
    async def constant() -> object:
        return value

    return constant


def _path_parameter(name: str) -> Dependency:
    async def path_parameter(connection: HTTPConnection) -> object:
        if name not in connection.path_params:
            raise UsageError(f"the route has no path parameter `{name}`: name another in `require`")
        return connection.path_params[name]

    return path_parameter
