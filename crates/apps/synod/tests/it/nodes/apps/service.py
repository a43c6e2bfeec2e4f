"""Stores the ids of pushed events. `/env/NAME` returns a variable, and `/` the stored ids."""

import http.server
import os
from pathlib import Path

DATA = Path(os.environ["SYNOD_DATA"])


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"] or 0))
        if self.path == "/events":
            (DATA / f"{self.headers['ce-id']}.event").touch()
        self.send_response(500 if self.path == "/broken" else 204)
        self.end_headers()

    def do_GET(self) -> None:
        ids = " ".join(sorted(path.stem for path in DATA.glob("*.event")))
        body = os.environ.get(self.path.removeprefix("/env/"), ids).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
