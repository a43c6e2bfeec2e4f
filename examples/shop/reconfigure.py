"""Changes, breaks and rolls back the shop's prices, and rotates its payment key, while buyers order.

    python3 examples/shop/reconfigure.py [SYNOD]

Runs the shop on a separate daemon. Exits with 1 if a request fails or a change has the wrong effect.
"""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SYNOD = os.path.abspath(sys.argv[1]) if len(sys.argv) > 1 else "synod"
ORDER = {"lines": [{"sku": "sticker", "quantity": 1}], "card": "4242 4242 4242 4242", "address": "1 Main Street"}
MODES = ["roll", "signal:HUP", "http:/reload", "none"]
BUYERS = 3


def synod(*args, succeeds=True):
    result = subprocess.run([SYNOD, *args], cwd=Path(__file__).parent, capture_output=True, text=True, check=False)
    assert (result.returncode == 0) == succeeds, f"synod {' '.join(args)}:\n{result.stdout}{result.stderr}"
    return result.stdout if succeeds else result.stderr


def up(mode):
    synod("up", "--detach", "--profile", "dev", "--var", f"reload={mode}")


def ps():
    return json.loads(synod("ps", "--output", "json"))


def pids(service):
    return [row["pid"] for row in ps()["instances"] if row["service"] == service]


def wait_until(description, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(0.05)


class Shop:
    def __init__(self):
        self.port = ps()["gateway_port"]

    def request(self, path, body=None, host="shop.localhost", **headers):
        headers = {"Host": host, "Content-Type": "application/json", **headers}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", data, headers)
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)

    def order(self):
        # Each order has its own customer, to stay within the rate limit.
        token = self.request("/api/login", {"name": uuid.uuid4().hex})["token"]
        order = self.request("/api/orders", ORDER, Authorization=f"Bearer {token}")
        assert order["state"] == "shipped", order
        return order

    def order_until(self, stop):
        count = 0
        while not stop.is_set():
            self.order()
            count += 1
        return count

    def wait_for_price(self, cents):
        wait_until(f"a sticker costs {cents}", lambda: self.order()["total_cents"] == cents)
        wait_until("only one instance of stock runs", lambda: len(pids("stock")) == 1)

    def receipt(self):
        saga = json.loads(synod("saga", "show", f"checkout.{self.order()['id']}", "--output", "json"))
        return saga["steps"][1]["answer"]["receipt"]

    def accepts(self, receipt):
        return self.request(f"/receipts/{receipt}", host="payment.shop.localhost")["valid"]


def change_prices(shop, mode, cents):
    up(mode)
    shop.wait_for_price(150)
    release = json.loads(synod("release", "show", "--output", "json"))["number"]
    stock, payment = pids("stock"), pids("payment")

    synod("config", "set", "prices.cents.sticker", str(cents))
    shop.wait_for_price(cents)
    assert (pids("stock") != stock) == (mode == "roll"), "only `roll` replaces the instance"

    assert "cents.sticker" in synod("config", "set", "prices.cents.sticker", "free", succeeds=False)

    # The schema accepts this discount, and the service rejects it. A signal has no response to tell Synod so.
    synod("config", "set", "prices.discount_cents", str(cents + 1), succeeds=mode in ("signal:HUP", "none"))
    if mode != "http:/reload":
        wait_until("stock rejects the discount", lambda: f"discount of {cents + 1}" in synod("logs", "stock"))
    assert shop.order()["total_cents"] == cents

    synod("rollback", str(release))
    shop.wait_for_price(150)
    assert pids("payment") == payment, "a service without prices keeps running"
    print(f"ok    prices were changed, broken and rolled back with reload = {mode}")


def rotate_key(shop):
    old = shop.receipt()
    synod("secret", "rotate", "payment-key")
    new = shop.receipt()
    assert (shop.accepts(old), shop.accepts(new)) == (True, True)
    synod("secret", "rotate", "payment-key", "--finish")
    assert (shop.accepts(old), shop.accepts(new)) == (False, True)
    synod("rollback", "1")
    assert (shop.accepts(old), shop.accepts(new)) == (False, True)
    print("ok    the payment key was rotated, and a rollback kept the new key")


def run_under_load():
    up(MODES[0])
    shop, stop = Shop(), threading.Event()
    with ThreadPoolExecutor(BUYERS) as pool:
        buyers = [pool.submit(shop.order_until, stop) for _ in range(BUYERS)]
        try:
            for index, mode in enumerate(MODES):
                change_prices(shop, mode, 200 + 10 * index)
            rotate_key(shop)
        finally:
            stop.set()
    print(f"ok    all {sum(buyer.result() for buyer in buyers)} concurrent orders were shipped")


def main():
    with tempfile.TemporaryDirectory() as directory:
        os.environ.update(SYNOD_DATA_DIR=f"{directory}/data", SYNOD_GATEWAY_PORT="0", no_proxy="*")
        try:
            run_under_load()
        finally:
            for args in (["down", "--all"], ["daemon", "stop"]):
                subprocess.run([SYNOD, *args], capture_output=True, check=False)


if __name__ == "__main__":
    main()
