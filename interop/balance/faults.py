"""The faults. Each one ends with the shop in working order."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from random import Random

from oracle import ViolationError
from shop import Shop, wait


def wait_for_writes(shop: Shop) -> None:
    wait("writes succeed", lambda: shop.request("/events", shop.event("filler", "")))


def kill(shop: Shop, _: Random) -> None:
    """Kills the daemon. The gateway starts the next one."""
    pid = shop.request("/v1/health")["pid"]
    os.kill(pid, signal.SIGKILL)
    wait("a daemon runs", lambda: (shop.request("/v1/health") or {}).get("pid", pid) != pid)


def clock(shop: Shop, rng: Random) -> None:
    """Sets the wall clock back and forward, sometimes while no daemon runs."""
    for direction in rng.sample([-1, 1], 2):
        is_stopped = rng.random() < 0.3
        if is_stopped:
            shop.run("daemon", "stop")
        shop.jump_clock(direction * rng.choice([3600, 86400, 400 * 86400]))
        if is_stopped:
            shop.run("daemon", "start")
        time.sleep(rng.uniform(2, 4))


def relay(shop: Shop, _: Random) -> None:
    """Has a step charge, and then relay the gateway's 503 for a stopped service."""
    for _order in range(3):
        shop.order("relayed")


def rename(shop: Shop, _: Random) -> None:
    """Renames the saga and the subscription while both have a backlog."""
    shop.order_by_events(300)
    shop.trigger, shop.subscription = f"placed-{next(shop.ids)}", f"mail-{next(shop.ids)}"
    shop.up()


def remove(shop: Shop, rng: Random) -> None:
    """Removes the saga and the subscription, or the app, with a backlog. Then puts them back."""
    with shop.ordering:
        shop.order_by_events(200)
        names = shop.trigger, shop.subscription
        shop.trigger = shop.subscription = None
        if rng.random() < 0.5:
            shop.run("down")
        shop.up()
        shop.trigger, shop.subscription = names
        shop.up()


def retention(shop: Shop, _: Random) -> None:
    """Has retention remove a file of events while sagas run and others have yet to start."""
    shop.has_retention = True
    shop.up()
    first = shop.request("/events", shop.event("filler", ""))["position"]
    for number in range(35):
        wait("it is stored", lambda: shop.request("/events", shop.event("filler", "x" * (2 << 20))))
        shop.order_by_events(20 if number > 25 else 1)
    wait("the file is removed", lambda: shop.request(f"/events/{first}") is None)
    path = f"/subscriptions/{shop.subscription}"
    wait("the subscription has caught up", lambda: shop.request(path)["lag"] == 0)
    shop.removed_to = (shop.request(path).get("removed") or {}).get("last", shop.removed_to)
    shop.has_retention = False
    shop.up()


def quota(shop: Shop, _: Random) -> None:
    """Fills the app's quota with waiting sagas. All of them, and paid orders, must still end."""
    held = [order.id for order in (shop.order("held") for _ in range(3))]
    for _event in range(545):
        event = shop.event("bulk.placed", "x" * 510_000)
        while not shop.request("/events", event):
            wait_for_writes(shop)
    probe = {"ops": [{"put": {"key": "probe", "value": "x" * 510_000}}]}
    wait("the quota is full", lambda: shop.request("/tx", probe) is None)
    time.sleep(10)
    for order_id in held:
        shop.run("saga", "undo", f"held.{order_id}")
    ended: set[str] = set()
    while len(ended) < 545:
        wait("more sagas start", lambda: shop.unfinished("&saga=bulk&limit=1"))
        for saga in {saga["id"] for saga in shop.unfinished("&saga=bulk&limit=100")} - ended:
            if not shop.request(f"/sagas/{saga}/give-up", {}):
                shop.run("saga", "give-up", saga)
            ended.add(saga)


def disk(shop: Shop, rng: Random) -> None:
    """Shrinks the disk to what is in use, and writes until the store refuses."""

    def resize(size: int) -> None:
        subprocess.run(["mount", "-o", f"remount,size={size}", shop.disk], check=False)

    usage = shutil.disk_usage(shop.disk)
    while shutil.disk_usage(shop.disk).total == usage.total:
        resize(shutil.disk_usage(shop.disk).used + (1 << 20))
    if all(shop.request("/events", shop.event("filler", "x" * (2 << 20))) for _ in range(1000)):
        raise ViolationError("the store acknowledges more than its disk holds")
    time.sleep(rng.uniform(0, 3))
    resize(usage.total)
    wait_for_writes(shop)


def restore(shop: Shop, _: Random) -> None:
    """Takes a backup while orders run, lets them ship, and restores it after their deadline."""
    with shop.ordering:
        # The operator's one decision, to continue, is right only for orders that ship.
        shop.settle()
        shop.order_by_events(50)
        for _order in range(5):
            shop.order("plain")
        backup = shop.directory / "backup"
        shop.run("snapshot", "save", str(backup))
        shop.settle()
        shop.run("down", "--all")
        shop.run("daemon", "stop")
        shutil.rmtree(shop.data)
        shop.jump_clock(3600)
        advice = shop.run("snapshot", "restore", str(backup))
        backup.unlink()
        shop.up()
        time.sleep(3)
        if "--restored" in advice:
            shop.run("saga", "retry", "--restored")


# Each fault with its weight. Faults that write many megabytes are rarer.
FAULTS: dict[Callable[[Shop, Random], None], int] = {
    clock: 8,
    disk: 3,
    kill: 8,
    quota: 1,
    relay: 6,
    remove: 5,
    rename: 5,
    restore: 5,
    retention: 3,
}
