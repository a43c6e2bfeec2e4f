"""Customers on each machine, and the check of the shop's money and goods."""

import collections
import ctypes
import http.client
import itertools
import json
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from .cluster import NODES, Cluster, wait_until

CARD = "4242 4242 4242 4242"
GOOD = {"lines": [{"sku": "sticker", "quantity": 2}], "card": CARD, "address": "1 Main Street"}
ORDERS = [GOOD, GOOD, {**GOOD, "card": "4000 0000 0000 0002"}, {**GOOD, "address": ""}]
HOST = "order.shop.localhost"
STICKERS = 1_000_000
# The pause between the requests of a customer.
PAUSE = 0.2


@dataclass
class Failure:
    node: str
    path: str
    began: float
    ended: float
    reason: str


class Load:
    """One customer buys and one browses through the gateway of each machine. Every failed attempt is recorded."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.orders: list[Any] = []
        self.failures: list[Failure] = []
        self.successes: collections.Counter[tuple[str, str]] = collections.Counter()
        self.stopping = threading.Event()
        customers = itertools.product(NODES, [self.buy, self.browse])
        self.threads = [threading.Thread(target=self.run, args=customer, daemon=True) for customer in customers]
        for thread in self.threads:
            thread.start()

    def run(self, node: str, step: Callable[[str, int], None]) -> None:
        with open(f"/proc/{self.cluster.holders[node].pid}/ns/net") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        for number in itertools.count():
            if self.stopping.wait(PAUSE):
                return
            step(node, number)

    def browse(self, node: str, _: int) -> None:
        self.request(node, "/api/goods")

    def buy(self, node: str, number: int) -> None:
        key, wanted = str(uuid.uuid4()), json.dumps(ORDERS[number % len(ORDERS)])
        while not (order := self.request(node, "/api/orders", wanted, key)) or order["state"] == "placed":
            time.sleep(PAUSE)
        self.orders.append(order)

    def request(self, node: str, path: str, body: str | None = None, key: str = "") -> Any:
        headers = {"Host": HOST, "Content-Type": "application/json", "Idempotency-Key": key}
        began, connection = time.monotonic(), http.client.HTTPConnection("127.0.0.1", 8080, timeout=60)
        try:
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            text = response.read().decode()
            if response.status < 300:
                self.successes[node, path] += 1
                return json.loads(text)
            reason = f"{response.status} {text.strip()}"
        except (OSError, http.client.HTTPException) as error:
            reason = repr(error)
        finally:
            connection.close()
        self.failures.append(Failure(node, path, began, time.monotonic(), reason))
        return None

    def take_failures(self, away: str = "") -> list[Failure]:
        """Waits until the customers of all machines but `away` succeed, and returns their failures so far."""
        before = self.successes.copy()
        customers = [(node, path) for node in NODES if node != away for path in ["/api/goods", "/api/orders"]]
        wait_until("all customers succeed", lambda: all(self.successes[it] >= before[it] + 3 for it in customers))
        failures, self.failures = self.failures, []
        return [failure for failure in failures if failure.node != away]

    def events(self) -> Iterator[Any]:
        curl, position = f"curl -sSf --unix-socket {self.cluster.data_dir('s1')}/api.sock", 0
        url = "http://localhost/v1/apps/shop/events?limit=1000&after="
        while (page := json.loads(self.cluster.must("s1", f"{curl} '{url}{position}'")))["events"]:
            yield from page["events"]
            position = page["position"]

    def finish(self) -> None:
        """Checks that each order is paid and shipped, or neither, and that no goods are missing."""
        self.stopping.set()
        wait_until("all orders end", lambda: not any(thread.is_alive() for thread in self.threads))
        paid: collections.Counter[str] = collections.Counter()
        sent: collections.Counter[str] = collections.Counter()
        for event in self.events():
            order = event.get("subject", "").partition("checkout.")[2]
            if event["type"] == "payment.taken":
                paid[order] += event["data"]["cents"]
            elif event["type"] == "payment.returned":
                del paid[order]
            elif event["type"] == "parcel.sent":
                sent[order] += sum(line["quantity"] for line in event["data"]["lines"])
        shipped = [order for order in self.orders if order["state"] == "shipped"]
        assert shipped and paid == {order["id"]: order["total_cents"] for order in shipped}, "the money is wrong"
        assert sent == {order["id"]: 2 for order in shipped}, "the parcels are wrong"
        goods = json.loads(self.cluster.must("s1", f"curl -sSf -H 'Host: {HOST}' http://127.0.0.1:8080/api/goods"))
        left = next(good["quantity"] for good in goods if good["sku"] == "sticker")
        assert left + sent.total() == STICKERS, f"{sent.total()} stickers were sent, and {left} are left"
