"""A daemon with its own disk and wall clock, and the shop that runs on it."""

import contextlib
import http.client
import itertools
import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from oracle import Order, ViolationError, violations

TIMEOUT_SECONDS = 180
RUN = json.dumps([sys.executable, str(Path(__file__).resolve().with_name("service.py"))])
STEPS = """steps = [
  { name = "reserve", call = "shop:/reserve", undo = "shop:/release", retry = "200ms..2s" },
  { name = "pay", call = "shop:/charge", undo = "shop:/refund", retry = "200ms..2s" },
  { name = "pack", %s },
  { name = "ship", call = "shop:/ship", pivot = true, retry = "200ms..2s" },
]
"""
PACKED, APPROVED = STEPS % 'sleep = "2s"', STEPS % 'approval = "Ship it?"'
MANIFEST = f"""app = "shop"
[service.shop]
run = {RUN}
ports.http = "auto"
[service.stopped]
run = {RUN}
ports.http = "auto"
[saga.plain]
{PACKED}
[saga.declined]
{PACKED}
[saga.relayed]
deadline = "3s"
{APPROVED}
[saga.held]
{APPROVED}
[saga.bulk]
on = "bulk.placed"
steps = [{{ name = "boss", approval = "Accept it?" }}]
"""


def wait(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise ViolationError(f"timed out waiting until {what}")
        time.sleep(0.3)


class Shop:
    def __init__(self, synod: Path, directory: Path, faketime: Path) -> None:
        self.synod, self.directory = synod, directory
        self.disk = directory / "disk"
        self.data = self.disk / "data"
        self.orders: list[Order] = []
        self.ids = itertools.count(1)
        # Customers hold this lock while they order, so that a fault can pause them.
        self.ordering = threading.Lock()
        self.trigger: str | None = "placed"
        self.subscription: str | None = "mail"
        self.has_retention = False
        self.removed_to = 0
        self.clock_offset = 0
        self.env = {
            "PATH": os.environ["PATH"],
            "SYNOD_GATEWAY_PORT": "0",
            "LD_PRELOAD": str(faketime),
            "FAKETIME_TIMESTAMP_FILE": str(directory / "clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
        }
        self.jump_clock(0)
        (directory / "ledger").touch()
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3g", "none", self.disk], check=True)

    def close(self) -> None:
        for args in (["down", "--all"], ["daemon", "stop"]):
            with contextlib.suppress(ViolationError):
                self.run(*args)
        subprocess.run(["umount", "--lazy", self.disk], check=True)

    def jump_clock(self, seconds: int) -> None:
        self.clock_offset += seconds
        draft = self.directory / "clock.new"
        draft.write_text(f"{self.clock_offset:+}\n")
        draft.replace(self.directory / "clock")

    def run(self, *args: str) -> str:
        """Runs a command that must succeed, and returns all its output."""
        done = subprocess.run(
            [self.synod, "--data-dir", self.data, *args],
            cwd=self.directory,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise ViolationError(f"synod {' '.join(args)}: {done.stderr}")
        return done.stdout + done.stderr

    def request(self, path: str, body: object = None, key: str = "") -> Any:
        """Sends a GET, or a POST with `body`. Returns the response, or None on any failure."""
        headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
        path = path if path.startswith("/v1") else "/v1/apps/shop" + path
        method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT_SECONDS)
            try:
                connection.sock.connect(str(self.data / "api.sock"))
                connection.request(method, path, text, headers)
                response = connection.getresponse()
                return json.loads(response.read()) if response.status < 300 else None
            except (OSError, http.client.HTTPException):
                return None

    def up(self) -> None:
        """Applies the manifest, and follows the advice for a renamed subscription."""
        text = MANIFEST
        if self.trigger:
            text += f'[saga.{self.trigger}]\non = "order.placed"\n{PACKED}'
        if self.subscription:
            text += f'[subscription.{self.subscription}]\non = "order.placed"\nto = "shop:/mail"\n'
        if self.has_retention:
            text += '[events]\nkeep_size = "1MiB"\n'
        (self.directory / "app.toml").write_text(text)
        for advice in re.findall(r"`synod (event replay \S+ --from \d+)`", self.run("up", "-d")):
            self.run(*advice.split())
        self.run("stop", "stopped")

    def event(self, kind: str, data: object) -> dict[str, object]:
        head = {"specversion": "1.0", "source": "/torture", "id": str(next(self.ids))}
        return {**head, "type": kind, "data": data}

    def order(self, kind: str) -> Order:
        """Places an order by starting its saga."""
        order = Order(str(next(self.ids)), kind)
        self.orders.append(order)
        response = self.request(f"/sagas/{kind}", {"id": order.id, "kind": kind}, order.id)
        order.acknowledged = response is not None
        return order

    def order_by_events(self, count: int) -> None:
        orders = [Order(str(next(self.ids)), "plain") for _ in range(count)]
        self.orders += orders
        events = [self.event("order.placed", {"id": o.id, "kind": o.kind}) for o in orders]
        if response := self.request("/events", events):
            for order, position in zip(orders, response["positions"], strict=True):
                order.acknowledged, order.position = True, position

    def unfinished(self, query: str = "") -> list[Any]:
        """Returns some of the sagas that are running or stuck."""
        pages = [self.request(f"/sagas?state={state}{query}") for state in ("stuck", "running")]
        if None in pages:
            raise ViolationError("the daemon failed to list its sagas")
        return [saga for page in pages for saga in page["sagas"]]

    def settle(self) -> None:
        """Waits until every saga has ended and the ledger balances. Fails if progress stops."""
        last, deadline = "", time.monotonic() + 60
        while True:
            found = [f"{s['id']} is {s['state']}: {s.get('why')}" for s in self.unfinished()]
            ledger = (self.directory / "ledger").read_text()
            found += violations(self.orders, ledger, self.removed_to)
            if not found:
                return
            if len(set(ledger.splitlines())) > len(set(last.splitlines())):
                last, deadline = ledger, time.monotonic() + 60
            if time.monotonic() > deadline:
                undone = self.request("/sagas?state=undone&limit=1000")["sagas"]
                reasons = {f"{saga['saga']}: {saga.get('why')}" for saga in undone}
                raise ViolationError(f"{len(found)} violations: {found[:3]}\nUndone: {reasons}")
            time.sleep(1)
