"""Buys from a running shop like its customers, and checks that everything adds up.

    synod test examples/shop/app.toml -- python3 examples/shop/smoke.py

Finds the shop in ORDER_URL and TALLY_URL. Prints a short report; exits with 0 if all is well and 1 if not.
"""

import collections
import json
import os
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

GOOD_CARD = "4242 4242 4242 4242"
DECLINED_CARD = "4000 0000 0000 0002"
ORDERS = 200
# The orders that one customer may place at once.
BURST = 10
STICKER = {"lines": [{"sku": "sticker", "quantity": 1}], "card": GOOD_CARD, "address": "1 Main Street"}
# A tenth of the requests goes to the next version: 20 of 200 on average. Fewer than 3 or more than
# 45 is less likely by chance than one in a million.
NEXT_MIN, NEXT_MAX = 3, 45

# How long the listeners may take to hear of the last order.
HEARD_SECONDS_MAX = 30

SHOP = os.environ.get("ORDER_URL", "").rstrip("/")
TALLY = os.environ.get("TALLY_URL", "").rstrip("/")


def exchange(url, body=None, token=None):
    """Status, headers and JSON of a GET, or of a POST if there is a body."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json", "Accept": "application/json"})
    if token:
        request.add_header("Authorization", f"Bearer {token}")
    try:
        with urllib.request.urlopen(request, timeout=20) as response:
            return response.status, response.headers, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, error.headers, json.load(error) if "json" in error.headers.get_content_type() else {}


def ask(path, body=None):
    status, _, answer = exchange(SHOP + path, body)
    return status, answer


def tally():
    with urllib.request.urlopen(TALLY, timeout=20) as response:
        return json.load(response)


def order(sku, quantity, card=GOOD_CARD, address="1 Main Street"):
    lines = [{"sku": sku, "quantity": quantity}]
    return ask("/api/orders", {"lines": lines, "card": card, "address": address})


def left(sku):
    return {good["sku"]: good["quantity"] for good in ask("/api/goods")[1]}[sku]


failures = []


def check(claim, holds, found=""):
    print(f"{'ok  ' if holds else 'FAIL'}  {claim}" + (f": {found}" if found != "" else ""))
    if not holds:
        failures.append(claim)


def check_page():
    with urllib.request.urlopen(SHOP + "/", timeout=20) as response:
        kind = response.headers.get_content_type()
        page = response.read().decode()
    check("the page is there", kind == "text/html" and "<title>The shop</title>" in page)


def check_good_order():
    before = left("sticker")
    status, placed = order("sticker", 3)
    outcome = (status, placed.get("state"), placed.get("reason") or placed.get("detail"))
    check("an order is shipped", outcome == (201, "shipped", None), outcome)
    check("... and stock is down by as much", before - left("sticker") == 3)
    status, found = ask(f"/api/orders/{placed.get('id')}")
    check("... and it can be looked up", (status, found) == (200, placed))


def check_undone(claim, reason, **how):
    before = left("sticker")
    status, placed = order("sticker", 3, **how)
    outcome = (status, placed.get("state"), placed.get("reason"))
    check(claim, outcome == (201, "declined", reason), outcome)
    check("... and its goods are back", left("sticker") == before)


def check_refusals():
    status, answer = order("unicorn", 1)
    refused = status == 422 and "unicorn" in answer["detail"]
    check("an unknown good is refused", refused, answer["detail"])
    status, answer = order("sticker", 0)
    check("an order of nothing is refused", status == 422, answer["detail"])
    quantity = left("lamp") + 1
    status, answer = order("lamp", quantity)
    declined = (status, answer.get("state")) == (201, "declined")
    check("more than there is is declined", declined, answer.get("reason"))


def check_soon(claim, holds):
    """Listeners hear of an order a moment after its buyer."""
    give_up = time.monotonic() + HEARD_SECONDS_MAX
    while not (held := holds()) and time.monotonic() < give_up:
        time.sleep(0.05)
    check(claim, held)


def check_split():
    # An order's own address is the one that buyers use, through the gateway.
    address = exchange(f"{SHOP}/api/orders", STICKER)[1]["Location"]
    versions = collections.Counter(exchange(address)[1]["Shop-Version"] for _ in range(ORDERS))
    known = set(versions) <= {"stable", "next"}
    split = known and NEXT_MIN <= versions["next"] <= NEXT_MAX
    check("about a tenth is answered by the next version", split, dict(versions))


def check_many():
    before, shipped = left("sticker"), tally().get("order.shipped", 0)
    with ThreadPoolExecutor(max_workers=8) as pool:
        placed = [answer for _, answer in pool.map(lambda _: order("sticker", 1), range(ORDERS))]
    states = collections.Counter(answer.get("state", answer.get("detail")) for answer in placed)
    all_shipped = states == {"shipped": ORDERS}
    check(f"{ORDERS} orders, 8 at a time, are all shipped", all_shipped, dict(states))
    check("... and stock is down by as many", before - left("sticker") == ORDERS)

    check_soon("the tally counts each of them once", lambda: tally()["order.shipped"] == shipped + ORDERS)
    # The list is complete when it begins with an order that was placed after all others.
    newest = {one["id"]: one for one in placed}
    last = order("sticker", 1)[1]
    newest[last["id"]] = last

    def is_listed():
        listed = ask("/api/orders")[1]
        are_right = all(one.items() <= newest.get(one["id"], {}).items() for one in listed)
        return are_right and listed[0]["id"] == last["id"]

    check_soon("the order list has the newest as they are", is_listed)


def check_customers():
    first, second = (ask("/api/login", {"name": name})[1] for name in ("first", "second"))

    def place(token):
        return exchange(first["checkout_url"], STICKER, token)

    check("an order without a token is refused", place(None)[0] == 401)
    mixed = first["token"].rpartition(".")[0] + "." + second["token"].rpartition(".")[2]
    check("... and so is one with a wrong signature", place(mixed)[0] == 401)

    # Each of several gateways allows a share of the burst, and must get enough requests to use it.
    with ThreadPoolExecutor(max_workers=2 * BURST) as pool:
        responses = list(pool.map(place, [first["token"]] * 4 * BURST))
    statuses = collections.Counter(status for status, _, _ in responses)
    check("a customer's orders are limited", set(statuses) == {201, 429} and statuses[201] >= BURST, dict(statuses))
    check("... with a time to retry", all(headers["Retry-After"] for status, headers, _ in responses if status == 429))
    status, _, placed = place(second["token"])
    check("another customer orders, and is known by name", (status, placed.get("customer")) == (201, "second"))

    def is_aggregated():
        page = exchange(second["activity_url"])[2]
        return placed["id"] in [one["id"] for one in page["orders"]] and page.get("tally") == tally()

    check_soon("one page has the orders and the tally", is_aggregated)


def main():
    if not (SHOP and TALLY):
        sys.exit("set ORDER_URL and TALLY_URL, or run me with `synod test`")
    try:
        check_page()
        check_good_order()
        check_undone("a declined card is declined", "the card was declined", card=DECLINED_CARD)
        check_undone("a parcel without address too", "there is no address to ship to", address="")
        check_refusals()
        check_split()
        check_many()
        check_customers()
    except (OSError, ValueError, KeyError) as error:
        check("the shop answers", False, repr(error))
    print(f"{len(failures)} failed" if failures else "all is well")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
