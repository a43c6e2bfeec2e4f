"""The service of app.toml. While the file `broken` exists, it leaves work unfinished."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        status = 402 if self.path == "/decline" else 200
        if os.path.exists("broken") and self.path == "/busy":
            status = 425
        if os.path.exists("broken") and self.headers["ce-type"] == "order.bad":
            status = 422
        self.send_response(status)
        self.end_headers()
        self.wfile.write(b'{"ok":true}')


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
