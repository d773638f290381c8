"""Grants the role `viewer`, checks, revokes and checks again. It tests examples/service-config.json."""

import argparse
import os
from pathlib import Path

import grpc
from channel import connect
from portcullis.v1 import (
    authorization_pb2,
    authorization_pb2_grpc,
    grants_pb2,
    grants_pb2_grpc,
)

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("endpoints", help="IPv4 addresses with ports, separated by commas")
parser.add_argument("--authority", default="localhost", help="with TLS, a name in the certificate of every node")
parser.add_argument("--ca-file", type=Path, help="enables TLS; the API key is read from PORTCULLIS_API_KEY")
arguments = parser.parse_args()

credentials = None
if arguments.ca_file:
    credentials = grpc.composite_channel_credentials(
        grpc.ssl_channel_credentials(arguments.ca_file.read_bytes()),
        grpc.access_token_call_credentials(os.environ["PORTCULLIS_API_KEY"]),
    )
service_config = (Path(__file__).resolve().parent.parent / "service-config.json").read_text()
channel = connect("ipv4:" + arguments.endpoints, service_config, arguments.authority, credentials)
authorization = authorization_pb2_grpc.AuthorizationStub(channel)
grants = grants_pb2_grpc.GrantsStub(channel)


def is_allowed():
    item = authorization_pb2.CheckItem(subject="user:alice", permission="view", resource="document:plan")
    response = authorization.Check(authorization_pb2.CheckRequest(item=item), timeout=5)
    return response.decision == authorization_pb2.DECISION_ALLOW


request = grants_pb2.CreateGrantRequest(subject="user:alice", role="viewer", scope="document:plan")
grant = grants.CreateGrant(request, timeout=10).grant
print("after the grant:", "allowed" if is_allowed() else "denied")
grants.RevokeGrants(grants_pb2.RevokeGrantsRequest(ids=[grant.id]), timeout=10)
print("after the revocation:", "allowed" if is_allowed() else "denied")
