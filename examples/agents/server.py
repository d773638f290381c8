"""An MCP server that asks Portcullis before it lists or calls a tool. See docs/integrate/agents.md."""

import argparse
import logging
import os
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
from fastmcp import FastMCP
from fastmcp.exceptions import ToolError
from fastmcp.server.auth import AuthProvider, RemoteAuthProvider
from fastmcp.server.auth.providers.jwt import JWTVerifier
from fastmcp.server.dependencies import get_access_token
from fastmcp.server.middleware import CallNext, Middleware, MiddlewareContext
from fastmcp.tools import Tool, ToolResult
from pydantic import AnyHttpUrl, ConfigDict, TypeAdapter

ISSUER = "https://login.example.org"
# A node that is cut off gives up after 5 s.
NODE_TIMEOUT_S = 6
DOCUMENTS = {"roadmap": "The plan is to ship in May.", "salaries": "The plan is to raise pay by 3%."}

log = logging.getLogger(__name__)
Check = dict[str, dict[str, str]]


def user_and_agent() -> tuple[str, str]:
    """Reads both names from the verified token, because the agent controls the rest of the request."""
    token = get_access_token()
    match token.claims if token else None:
        case {"sub": str(user), "act": {"sub": str(agent)}}:
            return user, agent
    raise ToolError("the token lacks `sub` or `act.sub`: use a delegated token")


def check(action: str, kind: str, name: str) -> Check:
    user, _ = user_and_agent()
    return {"subject": {"type": "user", "id": user}, "action": {"name": action}, "resource": {"type": kind, "id": name}}


def may_call(tool: str) -> Check:
    _, agent = user_and_agent()
    return check("call", "agent_tool", f"{agent}/{tool}")


def denied(tool: str) -> ToolError:
    return ToolError(f"`{tool}` is not allowed: there is no task for it, or it is locked")


@dataclass
class Portcullis:
    http: httpx2.AsyncClient
    nodes: list[str]

    async def decide(self, checks: list[Check], *, is_filter: bool = False) -> list[bool]:
        """Decides all checks at one revision. Nothing is cached, because a cached allow outlives a revocation."""
        if not checks:
            return []
        headers = {"portcullis-purpose": "filter"} if is_filter else {}
        for node in self.nodes:
            try:
                url = f"https://{node}/access/v1/evaluations"
                response = await self.http.post(url, json={"evaluations": checks}, headers=headers)
                return [each["decision"] is True for each in response.raise_for_status().json()["evaluations"]]
            except httpx2.HTTPError as error:
                log.warning("%s gave no decision: %r", node, error)
                # Later calls try this node last.
                self.nodes = [other for other in self.nodes if other != node] + [node]
        raise ToolError("authorization is unavailable: try again")


@dataclass
class Guard(Middleware):
    portcullis: Portcullis

    async def on_call_tool(self, context: MiddlewareContext[Any], call_next: CallNext[Any, ToolResult]) -> ToolResult:
        [is_allowed] = await self.portcullis.decide([may_call(context.message.name)])
        if not is_allowed:
            raise denied(context.message.name)
        return await call_next(context)

    async def on_list_tools(
        self, context: MiddlewareContext[Any], call_next: CallNext[Any, Sequence[Tool]]
    ) -> Sequence[Tool]:
        tools = await call_next(context)
        decisions = await self.portcullis.decide([may_call(tool.name) for tool in tools], is_filter=True)
        return [tool for tool, is_allowed in zip(tools, decisions, strict=True) if is_allowed]


def create_server(portcullis: Portcullis, auth: AuthProvider) -> FastMCP:
    server = FastMCP("tools", auth=auth, middleware=[Guard(portcullis)])

    @server.tool(output_schema=None)
    async def search(query: str) -> str:
        """Searches the documents."""
        found = [name for name, text in DOCUMENTS.items() if query in text]
        checks = [may_call("search"), *(check("view", "document", name) for name in found)]
        is_allowed, *decisions = await portcullis.decide(checks)
        if not is_allowed:
            raise denied("search")
        visible = [name for name, may_view in zip(found, decisions, strict=True) if may_view]
        return "\n".join(f"{name}: {DOCUMENTS[name]}" for name in visible)

    @server.tool(output_schema=None)
    async def deploy() -> str:
        """Pretends to deploy a release."""
        return "deployed"

    return server


def authentication(public_url: str) -> AuthProvider:
    """Verifies tokens, and serves the metadata that tells a client where to sign in (RFC 9728)."""
    verifier = JWTVerifier(public_key=Path("issuer.pem").read_text(), issuer=ISSUER, audience="tools")
    # Clients compare the issuer exactly, and `AnyHttpUrl(ISSUER)` would append a slash.
    issuer = TypeAdapter(AnyHttpUrl, config=ConfigDict(url_preserve_empty_path=True)).validate_python(ISSUER)
    return RemoteAuthProvider(verifier, authorization_servers=[issuer], base_url=public_url)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nodes", nargs="+", help="the HTTP address of each node, as HOST:PORT")
    parser.add_argument("--port", type=int, required=True, help="the port to listen on")
    parser.add_argument("--url", default="http://127.0.0.1:8080", help="the URL of Envoy, as clients reach it")
    arguments = parser.parse_args()
    http = httpx2.AsyncClient(
        headers={"Authorization": f"Bearer {Path('server.key').read_text().strip()}"},
        verify=ssl.create_default_context(cafile=os.environ["PORTCULLIS_CA_FILE"]),
        timeout=NODE_TIMEOUT_S,
    )
    server = create_server(Portcullis(http, arguments.nodes), authentication(arguments.url))
    server.run("http", host="127.0.0.1", port=arguments.port, show_banner=False)


if __name__ == "__main__":
    main()
