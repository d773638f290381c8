"""Cuts off the node of a stock gRPC client that knows one balanced address. Usage: stock_client.py PORTCULLIS EXAMPLES

EXAMPLES is the folder in which failover/build.sh generates the stubs.
"""

import sys
import tempfile
import unittest
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import grpc
from balanced import Balanced

PORTCULLIS, EXAMPLES = (Path(argument).resolve() for argument in sys.argv[1:3])
sys.path.append(str(EXAMPLES / "python"))

from channel import connect
from portcullis.v1 import authorization_pb2 as pb
from portcullis.v1.authorization_pb2_grpc import AuthorizationStub


class BehindBalancer(unittest.TestCase):
    def test_a_channel_without_options_leaves_a_node_that_is_cut_off(self) -> None:
        self.recovers(grpc.insecure_channel)

    def test_a_channel_with_the_service_config_leaves_a_node_that_is_cut_off(self) -> None:
        self.recovers(lambda address: connect(address, (EXAMPLES / "service-config.json").read_text()))

    def recovers(self, open_channel: Callable[[str], grpc.Channel]) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        cluster = Balanced(self.enterContext(ExitStack()), str(PORTCULLIS), folder)
        cluster.run("role create viewer --permission document#view")
        cluster.run("grant user:ann viewer document:plan --id ann")
        check = AuthorizationStub(self.enterContext(open_channel(cluster.address))).Check
        request = pb.CheckRequest(item=pb.CheckItem(subject="user:ann", permission="view", resource="document:plan"))
        self.assertEqual(check(request, timeout=60).decision, pb.DECISION_ALLOW)
        cluster.cut_off()
        cluster.run("revoke ann")

        def answer() -> int | None:
            with suppress(grpc.RpcError):
                return check(request, timeout=1).decision
            return None

        cluster.await_recovery("the denial", lambda: answer() == pb.DECISION_DENY)


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[3:]], warnings="ignore")
