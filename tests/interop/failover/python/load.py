"""The Python client of the failover benchmark. `tests/src/bin/failover/load.rs` describes the protocol."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from channel import connect
from portcullis.v1 import authorization_pb2 as pb
from portcullis.v1.authorization_pb2_grpc import AuthorizationStub

config, endpoints, rate, deadline_ms = sys.argv[1:]
check = AuthorizationStub(connect("ipv4:" + endpoints, Path(config).read_text(), "localhost")).Check
request = pb.CheckRequest(item=pb.CheckItem(subject="user:alice", permission="view", resource="document:plan"))
check(request, timeout=30, wait_for_ready=True)
print("ready", flush=True)


def sample(due):
    try:
        outcome = pb.Decision.Name(check(request, timeout=int(deadline_ms) / 1000).decision)
    except grpc.RpcError as error:
        outcome = error.code().name
    return f"{due * 1e6:.0f} {(time.monotonic() - began - due) * 1e6:.0f} {outcome}"


stop = threading.Thread(target=sys.stdin.read)
stop.start()
calls, began = [], time.monotonic()
# There are enough threads for every check to wait until its deadline.
with ThreadPoolExecutor(2 * int(rate) * int(deadline_ms) // 1000) as pool:
    while stop.is_alive():
        due = len(calls) / int(rate)
        time.sleep(max(0, began + due - time.monotonic()))
        calls.append(pool.submit(sample, due))
print("\n".join(call.result() for call in calls))
