"""The services of the xDS suite, and its Python client, which has the output of the one in `client/`."""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def serve_grpc(name: str) -> None:
    """Returns `NAME:PID` as a StringValue. SIGTERM ends the process at once, which fails the calls in flight."""
    import grpc

    def identify(_request: bytes, _context: object) -> bytes:
        time.sleep(0.03)
        text = f"{name}:{os.getpid()}".encode()
        return bytes([0x0A, len(text)]) + text

    methods = dict.fromkeys(["Get", "Set"], grpc.unary_unary_rpc_method_handler(identify))
    server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("shop.Stock", methods)])
    server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
    server.start()
    server.wait_for_termination()


class Echo(BaseHTTPRequestHandler):
    """Returns what it received. `/flaky` fails every other time, and `/slow` never responds."""

    flaky_count = 0

    def do_GET(self) -> None:
        if self.path == "/slow":
            threading.Event().wait()
        Echo.flaky_count += self.path == "/flaky"
        headers = {name: self.headers.get_all(name) for name in ("host", "x-set", "x-drop", "x-forwarded-prefix")}
        body = json.dumps([self.path, headers]).encode()
        self.send_response(503 if self.path == "/flaky" and Echo.flaky_count % 2 else 200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def call(target: str, method: str, authority: str = "") -> None:
    import grpc

    channel = grpc.insecure_channel(target, [("grpc.default_authority", authority)] if authority else [])

    def repeat() -> None:
        while True:
            try:
                line = "ok " + channel.unary_unary(method)(b"", timeout=30)[2:].decode()
            except grpc.RpcError as error:
                line = f"failed {error.code().name} {error.details()!r}"
            os.write(1, f"{line}\n".encode())
            time.sleep(0.005)

    for _ in range(2):
        threading.Thread(target=repeat, daemon=True).start()
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    if sys.argv[1] == "call":
        call(*sys.argv[2:])
    elif sys.argv[1] == "web":
        ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Echo).serve_forever()
    else:
        serve_grpc(sys.argv[1])
