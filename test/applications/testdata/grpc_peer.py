"""A gRPC server that answers with its name, and a client that prints five answers a second.

grpc_peer.py serve NAME MAX_CONNECTION_AGE_MS PORT...
grpc_peer.py call NAME TARGET BALANCER

The client makes no calls while the file NAME.paused exists.
"""

import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc  # type: ignore[import-untyped]


def serve(name: str, age: int, ports: list[str]) -> None:
    def answer(_request: bytes, _context: object) -> bytes:
        return name.encode()

    handler = grpc.method_handlers_generic_handler("shop.API", {"Name": grpc.unary_unary_rpc_method_handler(answer)})
    options = [("grpc.max_connection_age_ms", age)] if age else []
    server = grpc.server(ThreadPoolExecutor(4), handlers=[handler], options=options)
    for port in ports:
        server.add_insecure_port(f"0.0.0.0:{port}")
    signal.signal(signal.SIGTERM, lambda *_: server.stop(5))
    server.start()
    server.wait_for_termination()


def call(name: str, target: str, balancer: str) -> None:
    # By default, a client resolves a name at most every 30 seconds.
    options = [("grpc.lb_policy_name", balancer), ("grpc.dns_min_time_between_resolutions_ms", 1000)]
    method = grpc.insecure_channel(target, options).unary_unary("/shop.API/Name")
    while True:
        if not os.path.exists(f"{name}.paused"):
            try:
                print(method(b"", timeout=5).decode())
            except grpc.RpcError as error:
                print("failed:", error.code())
        time.sleep(0.2)


if sys.argv[1] == "serve":
    serve(sys.argv[2], int(sys.argv[3]), sys.argv[4:])
else:
    call(*sys.argv[2:])
