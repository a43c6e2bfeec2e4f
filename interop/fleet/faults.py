"""Each function disturbs one machine under load, checks the failed requests, and returns a summary."""

import collections
import contextlib
import time
from collections.abc import Callable
from pathlib import Path

from .cluster import Cluster, wait_until
from .load import Load

CHECKOUT = ["order", "payment", "shipping", "stock"]
# A customer has one request in flight. A second one can enter a tunnel of another node before that node notices the loss.
FAILURES_PER_CUSTOMER = 2


def expect_no_failure(load: Load) -> None:
    failures = load.take_failures()
    assert not failures, f"{len(failures)} requests failed: {failures[:5]}"


def ready_services(cluster: Cluster, on: Callable[[str], bool]) -> list[str]:
    nodes = [node for name, node in cluster.nodes().items() if on(name)]
    return [it["service"] for node in nodes for it in node["instances"] if it["ready"] and it["service"] in CHECKOUT]


def runs_only_its_own(cluster: Cluster, name: str) -> bool:
    node = cluster.nodes().get(name)
    return node is not None and set(cluster.instances(name).values()) == {it["id"] for it in node["instances"]}


def occupy(cluster: Cluster, load: Load, name: str) -> None:
    """Gives the machine a part of the checkout, since instances do not move back by themselves."""

    def is_occupied() -> bool:
        if not (services := ready_services(cluster, name.__eq__)):
            cluster.remote("restart " + " ".join(f"shop/{service}" for service in CHECKOUT))
        return bool(services)

    wait_until(f"{name} runs a part of the checkout", is_occupied)
    expect_no_failure(load)


def upgrade(cluster: Cluster, load: Load, name: str) -> str:
    def uses_only_new_binary() -> bool:
        programs = set()
        for pid in cluster.processes(name):
            with contextlib.suppress(OSError):
                if {"daemon", "proxy", "server"} & set(Path(f"/proc/{pid}/cmdline").read_text().split("\0")):
                    programs.add(str(Path(f"/proc/{pid}/exe").readlink()))
        return programs == {"/var/synod"}

    before = cluster.instances(name)
    cluster.must(name, 'cp "$(command -v synod)" /var/synod; echo >> /var/synod; /var/synod daemon restart')
    wait_until("the daemon, the gateway and the member are replaced", uses_only_new_binary)
    expect_no_failure(load)
    assert before and cluster.instances(name) == before, "instances were restarted"
    return "no request failed"


def drain(cluster: Cluster, load: Load, name: str) -> str:
    cluster.remote(f"node drain {name} --force")
    assert {it["service"] for it in cluster.nodes()[name]["instances"]} <= {"list"}
    cluster.remote(f"node uncordon {name}")
    expect_no_failure(load)
    return "no request failed"


def kill(cluster: Cluster, load: Load, name: str) -> str:
    return outage(cluster, load, name, cluster.kill, lambda name: cluster.must(name, "synod daemon start"))


def cut(cluster: Cluster, load: Load, name: str) -> str:
    return outage(cluster, load, name, cluster.cut, cluster.reconnect)


def outage(cluster: Cluster, load: Load, name: str, begin: Callable[[str], object], end: Callable[[str], object]) -> str:
    began = time.monotonic()
    begin(name)
    wait_until("its instances are replaced", lambda: len(ready_services(cluster, name.__ne__)) == 2 * len(CHECKOUT))
    replaced = time.monotonic() - began
    failures = load.take_failures(away=name)
    listing = "\n".join(f"{it.node} {it.path} {it.began - began:.1f} to {it.ended - began:.1f} s: {it.reason}" for it in failures)
    counts = collections.Counter((failure.node, failure.path) for failure in failures)
    assert max(counts.values(), default=0) <= FAILURES_PER_CUSTOMER, listing

    end(name)
    wait_until("the node is back", lambda: cluster.nodes().get(name, {}).get("live"))
    wait_until("its replaced instances stop", lambda: runs_only_its_own(cluster, name))
    on_return = [failure for failure in load.take_failures() if failure.node != name]
    assert not on_return, f"requests failed when the node returned: {on_return[:5]}"
    return f"replaced in {replaced:.0f} s, {len(failures)} requests failed\n{listing}".strip()


FAULTS = [upgrade, drain, kill, cut]
