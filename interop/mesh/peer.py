"""The service of the mesh tests. It echoes requests, and `POST /run` calls one of this module's functions.

The tests also import those functions, to make the same calls from outside the mesh.
"""

import base64
import contextlib
import hashlib
import http.client
import json
import os
import re
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import urlsplit

TIMEOUT = 30
UNDECLARED_PORT = 9000
# Python has no HTTP/2 server.
NGINX = """user root; daemon off; master_process off; pid /tmp/nginx.pid; events {}
http {
    access_log off; underscores_in_headers on;
    client_body_temp_path /tmp/a; fastcgi_temp_path /tmp/a; proxy_temp_path /tmp/a; scgi_temp_path /tmp/a; uwsgi_temp_path /tmp/a;
    server { listen PORT http2; return 200 '{"callers": ["$http_synod_caller"]}'; }
}"""

Result = dict[str, Any]
RECEIVED: dict[str, list[str]] = {}
STREAMS: dict[str, socket.socket] = {}
LOAD: list[threading.Thread] = []
OUTCOMES: dict[str, int] = {}
LOAD_ENDS = threading.Event()


def connect(url: str) -> socket.socket:
    """Resolves `.localhost` as curl and browsers do. `unix:@NAME` is an abstract socket."""
    parts = urlsplit(url)
    if parts.scheme == "unix":
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(TIMEOUT)
        connection.connect(parts.path.replace("@", "\0"))
        return connection
    host = parts.hostname or ""
    return socket.create_connection(("127.0.0.1" if host.endswith(".localhost") else host, parts.port or 80), TIMEOUT)


def http_connection(url: str) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection(urlsplit(url).netloc)
    connection.sock = connect(url)
    return connection


def exchange(connection: http.client.HTTPConnection, url: str, method: str = "GET",
             headers: dict[str, str] | None = None, body: str | None = None) -> Result:
    connection.sock = connection.sock or connect(url)
    connection.request(method, urlsplit(url).path or "/", body, headers or {})
    response = connection.getresponse()
    return to_result(response.status, response.getheader("x-synod-cause"), response.read().decode())


def to_result(status: int, cause: str | None, body: str) -> Result:
    if status == 200:
        return {"outcome": "allowed", **json.loads(body)}
    return {"outcome": "denied" if (status, cause) == (403, "mesh_denied") else f"{status} {cause}", "body": body}


def call_http2(url: str, method: str, headers: dict[str, str]) -> Result:
    command = ["curl", "-sSi", "--http2-prior-knowledge", "--path-as-is", f"-m{TIMEOUT}", f"-X{method}", url.replace("h2", "http", 1)]
    done = subprocess.run([*command, *(f"-H{name}: {value}" for name, value in headers.items())],
                          check=False, capture_output=True, text=True)
    if done.returncode:
        return {"outcome": "refused" if done.returncode in (7, 16, 52, 55, 56) else "failed", "error": done.stderr}
    head, _, body = done.stdout.partition("\n\n")
    cause = re.search(r"x-synod-cause: (\S+)", head)
    # A gRPC client expects the status in `grpc-status`, where 7 is PERMISSION_DENIED.
    return to_result(403 if "grpc-status: 7" in head else int(head.split()[1]), cause[1] if cause else None, body)


def call(url: str, method: str = "GET", headers: dict[str, str] | None = None, body: str | None = None) -> Result:
    """Returns the echo, and an `outcome`: allowed, denied (by a response), refused (also reset), or what else happened."""
    url = os.path.expandvars(url)
    try:
        if url.startswith("h2:"):
            return call_http2(url, method, headers or {})
        if url.startswith("http:"):
            with contextlib.closing(http_connection(url)) as connection:
                return exchange(connection, url, method, headers, body)
        with connect(url) as stream:
            return {"outcome": "allowed" if stream.recv(1) else "refused"}
    except (ConnectionError, FileNotFoundError, PermissionError) as error:
        return {"outcome": "refused", "error": repr(error)}
    except (OSError, http.client.HTTPException) as error:
        return {"outcome": repr(error)}


def call_in_turn(base: str, requests: list[str]) -> list[str]:
    """Sends each `METHOD PATH` on one connection, for as long as the server keeps it open."""
    with contextlib.closing(http_connection(base)) as connection:
        return [exchange(connection, base + it.split()[1], it.split()[0])["outcome"] for it in requests]


def describe() -> Result:
    return {"address": socket.gethostbyname(socket.gethostname()), "env": dict(os.environ), "received": RECEIVED}


def open_stream(url: str) -> None:
    """Opens a `tcp:` connection, an event stream or a `ws:` WebSocket."""
    STREAMS[url] = stream = connect(os.path.expandvars(url))
    parts = urlsplit(url)
    upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + "A" * 22 + "=="
    if header := {"http": "Connection: close", "ws": upgrade}.get(parts.scheme):
        stream.sendall(f"GET /stream HTTP/1.1\r\nHost: {parts.netloc}\r\n{header}\r\n\r\n".encode())


def is_flowing(url: str) -> bool:
    """Returns whether the stream delivers a tick that is sent after this call began."""
    began = time.monotonic_ns()
    with contextlib.suppress(ConnectionError):
        while data := STREAMS[url].recv(1 << 16):
            if any(int(tick) > began for tick in re.findall(rb"data: (\d+)\n", data)):
                return True
    return False


def start_load(urls: list[str]) -> None:
    """Calls each URL again and again, each time on a new connection. POST keeps the gateway from retrying."""
    def repeat(url: str) -> None:
        while not LOAD_ENDS.wait(0.02):
            result = call(url, "POST")
            key = url if result["outcome"] == "allowed" else f"{url}: {result}"
            OUTCOMES[key] = OUTCOMES.get(key, 0) + 1

    stop_load()
    LOAD_ENDS.clear()
    OUTCOMES.clear()
    LOAD[:] = [threading.Thread(target=repeat, args=[url], daemon=True) for url in urls]
    for thread in LOAD:
        thread.start()


def load_outcomes() -> dict[str, int]:
    """Counts the successes under their URL, and the failures under a longer key."""
    return dict(OUTCOMES)


def stop_load() -> dict[str, int]:
    LOAD_ENDS.set()
    for thread in LOAD:
        thread.join()
    return OUTCOMES


def time_of(url: str, outcome: str) -> float:
    """Polls until a call has `outcome`, and returns the time of that response."""
    with contextlib.closing(http_connection(url)) as connection:
        deadline = time.monotonic() + TIMEOUT
        while (result := exchange(connection, url))["outcome"] != outcome:
            assert time.monotonic() < deadline, result
            time.sleep(0.004)
        return time.monotonic()


def send_ticks(send: Callable[[bytes], object]) -> None:
    with contextlib.suppress(OSError):
        while True:
            send(b"data: %d\n\n" % time.monotonic_ns())
            time.sleep(0.1)


class Ticks(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        send_ticks(self.request.sendall)


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/stream":
            self.stream()
        elif self.path == "/run":
            name, *arguments = json.loads(body)
            try:
                self.reply({"value": globals()[name](*arguments)})
            except (AssertionError, OSError, http.client.HTTPException) as error:
                self.reply({"error": repr(error)})
        else:
            # CGI and WSGI servers read an underscore as a hyphen.
            callers = [value for name, value in self.headers.items() if name.lower().replace("_", "-") == "synod-caller"]
            RECEIVED[self.path] = callers
            self.reply({"callers": callers, "instance": os.environ.get("SYNOD_INSTANCE")})

    def do_POST(self) -> None:
        self.do_GET()

    def reply(self, value: Result) -> None:
        body = json.dumps(value).encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    def stream(self) -> None:
        self.close_connection = True
        if key := self.headers["Sec-WebSocket-Key"]:
            accept = base64.b64encode(hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest())
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                             b"Sec-WebSocket-Accept: %s\r\n\r\n" % accept)
            send_ticks(lambda tick: self.wfile.write(bytes([0x81, len(tick)]) + tick))
        else:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n")
            send_ticks(self.wfile.write)


class TcpServer(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


def start(server: socketserver.BaseServer) -> None:
    threading.Thread(target=server.serve_forever, daemon=True).start()


def main() -> None:
    for port in UNDECLARED_PORT, int(os.environ.get("PORT_SQL", "0")):
        start(TcpServer(("", port), Ticks))
    if rpc_port := os.environ.get("PORT_RPC"):
        with open("/tmp/nginx.conf", "w") as config:
            config.write(NGINX.replace("PORT", rpc_port))
        nginx = subprocess.Popen(["./nginx", "-e", "stderr", "-c", config.name])
        while call(f"h2://127.0.0.1:{rpc_port}/")["outcome"] != "allowed":
            assert nginx.poll() is None
            time.sleep(0.05)
    TcpServer(("", int(os.environ["PORT"])), Echo).serve_forever()


if __name__ == "__main__":
    main()
