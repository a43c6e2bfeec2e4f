"""A service that makes calls from inside a Pod, for test_traffic.py and test_rollouts.py."""

import json
import os
import signal
import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from urllib.error import HTTPError
from urllib.request import Request, urlopen

RECEIVED: list[str] = []


def call(variable: str, path: str, body: bytes | None, key: str) -> tuple[int, bytes]:
    headers = {"Authorization": f"Bearer {os.environ['SYNOD_TOKEN']}", "Content-Type": "application/json", "X-Api-Key": key}
    try:
        with urlopen(Request(f"{os.environ[variable].rstrip('/')}/{path}", body, headers), timeout=30) as response:
            return response.status, response.read()
    except HTTPError as error:
        return error.code, error.read()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Sends `/call/VARIABLE/PATH` on to the URL in VARIABLE. `/flaky` fails once, and most paths return the state."""
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path.startswith("/call/"):
            variable, path = self.path.split("/", 3)[2:]
            status, reply = call(variable, path, body or None, self.headers.get("X-Api-Key", ""))
        elif self.path == "/version":
            reply = os.environ["VERSION"].encode()
            status = 500 if reply == b"bad" else 200
        else:
            status = 503 if self.path == "/flaky" and self.path not in RECEIVED else 200
            if self.path != "/":
                RECEIVED.append(self.path)
            reply = json.dumps({"received": RECEIVED, "token": os.environ["SYNOD_TOKEN"]}).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def do_POST(self) -> None:
        self.do_GET()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingTCPServer.daemon_threads = True
    ThreadingTCPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
