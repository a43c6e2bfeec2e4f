"""The shop's service. It appends each effect on money and goods to the ledger."""

import json
import os
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LEDGER = os.open("ledger", os.O_WRONLY | os.O_APPEND | os.O_CREAT)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        order = body.get("input", body)
        order = order.get("data", order)
        effect = self.path[1:]
        if effect == "charge" and order["kind"] == "declined":
            return self.respond(402, [])
        os.write(LEDGER, f"{order['id']} {effect} {self.headers['synod-saga']}\n".encode())
        if effect == "charge" and order["kind"] == "relayed":
            try:
                urllib.request.urlopen(os.environ["STOPPED_URL"], b"{}")
            except urllib.error.HTTPError as error:
                return self.respond(error.code, error.headers.items())
        return self.respond(200, [])

    def respond(self, status: int, headers: list[tuple[str, str]]) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() != "content-length":
                self.send_header(name, value)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer.request_queue_size = 1024
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
