"""Serves `GET /documents/ID` to the users who may view the document. See docs/integrate/clients.md.

pip install -r requirements.txt ../../sdk/python && python3 service.py HOST:PORT,HOST:PORT LISTEN_PORT
"""

import argparse
import os
from typing import Annotated

import uvicorn
from fastapi import Depends, FastAPI, Header
from fastapi.responses import PlainTextResponse
from portcullis_client import AsyncClient
from portcullis_client.fastapi import Guard


async def current_user(x_user: Annotated[str | None, Header()] = None) -> str | None:
    # A real service takes the user from its session, or from a proxy that authenticates.
    return x_user


def create_app(client: AsyncClient) -> FastAPI:
    app, guard = FastAPI(), Guard(client, current_user)

    @app.get("/documents/{id}", dependencies=[Depends(guard.require("view", "document", "id"))])
    async def read_document(id: str) -> PlainTextResponse:
        return PlainTextResponse(f"the contents of {id}\n")

    return app


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("endpoints", help="the nodes as HOST:PORT, separated by commas")
    parser.add_argument("port", type=int, help="the port to listen on")
    arguments = parser.parse_args()
    client = AsyncClient(
        arguments.endpoints,
        ca_file=os.environ.get("PORTCULLIS_CA_FILE"),
        server_name=os.environ.get("PORTCULLIS_TLS_SERVER_NAME"),
        api_key=os.environ.get("PORTCULLIS_API_KEY"),
    )
    uvicorn.run(create_app(client), host="127.0.0.1", port=arguments.port)
