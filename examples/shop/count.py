"""Orders from a running shop, many at once, and then counts its money and goods.

    synod test examples/shop/app.toml -- python3 examples/shop/count.py --kill

Some cards are refused, some parcels can't be sent, and with --kill the shop's processes are killed meanwhile. Exits
with 0 if each order is paid and shipped, or neither, and with 1 if not. With --until FILE, it orders until that
file exists.
"""

import collections
import json
import os
import signal
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

ORDERS = 400
BUYERS = 16
GOOD = {"lines": [{"sku": "sticker", "quantity": 2}], "card": "4242 4242 4242 4242", "address": "1 Main Street"}
REFUSED = {**GOOD, "card": "4000 0000 0000 0002"}
NOWHERE = {**GOOD, "address": ""}
SERVICES = ["order", "payment", "shipping", "stock"]

SHOP, SYNOD = os.environ["ORDER_URL"], os.environ["SYNOD_URL"]
TOKEN = {"Authorization": f"Bearer {os.environ['SYNOD_TOKEN']}"}


def ask(url, body=None, **headers):
    """The JSON that comes in the end: whoever is away now is asked again."""
    data = None if body is None else json.dumps(body).encode()
    while True:
        try:
            with urlopen(Request(url, data, {"Content-Type": "application/json", **headers}), timeout=20) as response:
                return json.load(response)
        except (OSError, ValueError) as error:
            if isinstance(error, HTTPError) and error.code < 500:
                sys.exit(f"{url} answered {error.code}: {error.read().decode()}")
            time.sleep(0.1)


def buy(number):
    """An order that has come to its end. Its key makes it one, however often it is sent."""
    wanted, key = [GOOD, GOOD, REFUSED, NOWHERE][number % 4], str(uuid.uuid4())
    while True:
        order = ask(f"{SHOP}/api/orders", wanted, **{"Idempotency-Key": key})
        if order["state"] != "placed":
            return order


def buy_until(path):
    """Returns the orders of a few buyers, who leave CPU time to recover from faults."""
    orders = []
    with ThreadPoolExecutor(4) as pool:
        while not path.exists():
            orders += pool.map(buy, range(16))
    return orders


def kill(service):
    """Kills the processes of one of the services that ask the same Synod as this one."""
    told = {f"SYNOD_SERVICE={service}", f"SYNOD_URL={SYNOD}"}
    for environment in Path("/proc").glob("[0-9]*/environ"):
        try:
            if told <= set(environment.read_text(errors="replace").split("\0")):
                os.kill(int(environment.parent.name), signal.SIGKILL)
        except OSError:  # it has ended, or is somebody else's
            pass


def stickers():
    return {good["sku"]: good["quantity"] for good in ask(f"{SHOP}/api/goods")}["sticker"]


def events(position):
    """What was published after a position."""
    while (page := ask(f"{SYNOD}/v1/events?after={position}&limit=1000", **TOKEN))["events"]:
        yield from page["events"]
        position = page["position"]


def main():
    before, begun = stickers(), ask(f"{SYNOD}/v1/events?after=end", **TOKEN)["position"]
    done = threading.Event()

    def kill_some():
        # Who dies more often than that is started again more and more seldom.
        for service in SERVICES * 3:
            if done.wait(0.5):
                return
            kill(service)

    if "--kill" in sys.argv:
        threading.Thread(target=kill_some).start()
    if "--until" in sys.argv:
        orders = buy_until(Path(sys.argv[sys.argv.index("--until") + 1]))
    else:
        with ThreadPoolExecutor(BUYERS) as pool:
            orders = list(pool.map(buy, range(ORDERS)))
    done.set()

    paid, sent = collections.Counter(), collections.Counter()
    for event in events(begun):
        saga = event.get("subject", "").partition("checkout.")[2]
        if event["type"] == "payment.taken":
            paid[saga] += event["data"]["cents"]
        elif event["type"] == "payment.returned":
            paid[saga] = 0
        elif event["type"] == "parcel.sent":
            sent[saga] += sum(line["quantity"] for line in event["data"]["lines"])

    print(dict(collections.Counter(order["state"] for order in orders)))
    wrong = []
    for order in orders:
        is_shipped = order["state"] == "shipped"
        due = (order["total_cents"], 2) if is_shipped else (0, 0)
        if (found := (paid[order["id"]], sent[order["id"]])) != due:
            wrong.append(f"order {order['id']} is {order['state']}; paid and sent are {found}, not {due}")
    if (left := stickers()) + sent.total() != before:
        wrong.append(f"{before} stickers were there, {sent.total()} were sent, and {left} are left")
    print("\n".join(wrong) or "money and goods are in balance")
    sys.exit(bool(wrong))


if __name__ == "__main__":
    main()
