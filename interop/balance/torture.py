"""Runs a shop under faults, and checks the balance of money and goods: docs/internals/torture.md.

`cargo xtask torture-events` starts this script in its own mount, network and process namespaces.
"""

import argparse
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

from faults import FAULTS
from oracle import ViolationError
from shop import Shop

FAULTS_PER_ROUND = 4


def place_orders(shop: Shop, rng: Random, stop: threading.Event) -> None:
    while not stop.wait(rng.uniform(0, 0.5)):
        with shop.ordering:
            shop.order(rng.choice(["plain", "plain", "declined"]))
            shop.order_by_events(1)


def run_round(shop: Shop, rng: Random, faults: list[Callable[[Shop, Random], None]]) -> None:
    shop.up()
    stop = threading.Event()
    customers = threading.Thread(target=place_orders, args=(shop, Random(rng.random()), stop))
    customers.start()
    try:
        for fault in faults:
            time.sleep(rng.uniform(0.5, 3))
            print(f" {fault.__name__}", end="", flush=True)
            fault(shop, rng)
    finally:
        stop.set()
        customers.join()
    shop.settle()
    acknowledged = sum(order.acknowledged for order in shop.orders)
    if not acknowledged:
        raise ViolationError("no order was acknowledged")
    print(f": {acknowledged} orders balance", flush=True)


def main() -> int:
    by_name = {fault.__name__: fault for fault in FAULTS}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("synod", type=Path)
    parser.add_argument("--seconds", type=int, required=True)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--fault", action="append", choices=by_name, default=[])
    args = parser.parse_args()
    patterns = ("lib*/faketime/libfaketimeMT.so.1", "lib/*/faketime/libfaketimeMT.so.1")
    faketime = next((path for pattern in patterns for path in Path("/usr").glob(pattern)), None)
    if faketime is None:
        parser.error("libfaketime is not installed; install the package of that name")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # libfaketime leaves files here when a process is killed.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/dev/shm"], check=True)
    seed, end = args.seed, time.monotonic() + args.seconds
    while time.monotonic() < end:
        rng = Random(seed)
        faults = rng.choices(list(FAULTS), list(FAULTS.values()), k=FAULTS_PER_ROUND)
        print(f"seed {seed}:", end="", flush=True)
        with tempfile.TemporaryDirectory(prefix="synod-balance-") as directory:
            shop = Shop(args.synod.resolve(), Path(directory), faketime)
            try:
                run_round(shop, rng, [by_name[name] for name in args.fault] or faults)
            except ViolationError as error:
                print(f"\nFAILED: {error}\nThe end of the daemon's log:", flush=True)
                subprocess.run(["tail", "-n", "20", shop.data / "daemon.log"], check=False)
                return 1
            finally:
                shop.close()
        seed += 1
    return 0


sys.exit(main())
