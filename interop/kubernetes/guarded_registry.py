"""A proxy for the test registry that requires a token for writes."""

import base64
import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from images import REGISTRY

LOGIN = base64.b64encode(b"maria:secret").decode()


class GuardedRegistry(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.puts: list[str] = []
        self.fails_next_put = False
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: GuardedRegistry

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        authorization = self.headers.get("Authorization")
        if self.path.startswith("/token"):
            may_push = authorization == f"Basic {LOGIN}" and self.path.endswith("pull%2Cpush")
            self.reply(200, {}, b'{"token": "push"}' if may_push else b'{"token": "pull"}')
        elif self.command in ("POST", "PUT") and authorization != "Bearer push":
            self.reply(401, {"WWW-Authenticate": f'Bearer realm="http://{self.server.address}/token"'})
        elif self.command == "PUT" and self.server.fails_next_put:
            self.server.fails_next_put = False
            self.reply(503, {})
        else:
            if self.command == "PUT":
                self.server.puts.append(self.path)
            upstream = http.client.HTTPConnection(REGISTRY)
            upstream.request(self.command, self.path, body, dict(self.headers))
            response = upstream.getresponse()
            self.reply(response.status, dict(response.headers), response.read())
            upstream.close()

    do_GET = do_HEAD = do_POST = do_PUT = forward

    def reply(self, status: int, headers: dict[str, str], body: bytes = b"") -> None:
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_args: object, **_kwargs: object) -> None:
        pass
