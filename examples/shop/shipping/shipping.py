"""Sends parcels: the shop's service in another language, with nothing but the standard library.

POST /parcels, for a saga  ->  201 {"id": "SY...", "days": 3}
GET  /healthz              ->  200
"""

import itertools
import json
import time
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from os import environ
from urllib.request import Request, urlopen

# Simulates a bug for a rollout to find: every fifth GET fails.
IS_BROKEN = environ.get("RELEASE") == f"broken-{environ.get('SYNOD_SERVICE')}"
REQUESTS = itertools.count(1)


def send(saga, lines):
    """The parcel of a saga. Its event has the same id however often it is asked for, and so is there once."""
    event = {"specversion": "1.0", "id": f"{saga}/sent", "source": "/shop", "type": "parcel.sent"}
    event |= {"subject": f"parcel-{saga}", "data": {"lines": lines}}
    headers = {"Authorization": f"Bearer {environ['SYNOD_TOKEN']}", "Content-Type": "application/json"}
    urlopen(Request(f"{environ['SYNOD_URL']}/v1/events", json.dumps(event).encode(), headers)).close()
    digest = zlib.crc32(saga.encode())
    return {"id": f"SY{digest:08X}", "days": 1 + digest % 5}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # keeps connections open
    wbufsize = -1  # head and body leave in one packet

    def do_GET(self):
        if IS_BROKEN and self.path != "/healthz" and next(REQUESTS) % 5 == 0:
            return self.answer(500, {"detail": "broken release"})
        self.answer(200, {"status": "ok"})

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        saga = self.headers["Synod-Saga"]
        try:
            order = json.loads(body)["input"]
            if not order["address"].strip():
                # `final`: no attempt can have shipped this order, so Synod may undo it even after a lost response.
                return self.answer(422, {"detail": "there is no address to ship to", "final": True})
            parcel = send(saga, order["lines"])
        except OSError as error:  # it is asked again later
            return self.answer(503, {"detail": f"Synod can't be asked: {error}"})
        except (KeyError, TypeError, ValueError) as error:
            return self.answer(400, {"detail": f"that is no order: {error!r}"})
        line = {"ts": int(time.time() * 1000), "level": "info", "msg": "shipped", "saga": saga, **parcel}
        print(json.dumps(line), flush=True)
        self.answer(201, parcel)

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass  # `shipped` says what matters, and probes would fill the log


class Server(ThreadingHTTPServer):
    request_queue_size = 128


Server((environ.get("LISTEN_HOST", "127.0.0.1"), int(environ["PORT"])), Handler).serve_forever()
