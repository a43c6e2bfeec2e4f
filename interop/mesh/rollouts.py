"""Promotes, reverts and scales every stateless service of the shop under load, on three nodes.

`cargo xtask rollouts` runs it. The rounds repeat until the load has sent $REQUESTS requests.
"""

import http.client
import itertools
import json
import os
import shutil
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any, ClassVar

from fleet.cluster import ROOT, wait_until
from mesh_case import GATEWAY_PORT, MeshCase

# `order` calls `stock` for its goods, and passes on the text of an error.
PATHS = {"mail": "/", "order": "/api/goods", "order-next": "/api/goods", "payment": "/receipts/1", "shipping": "/",
         "stock": "/goods", "tally": "/"}
# The gateway repeats a failed GET on another instance, but not a POST.
BODIES = {"/api/login": '{"name": "load"}'}
TARGETS = [*((f"{service}.shop.localhost", path) for service, path in PATHS.items()), ("shop.localhost", "/api/login")]
CONNECTIONS_PER_NODE = 2


class Rollouts(MeshCase):
    nodes: ClassVar[list[str]] = ["s1", "w1", "w2"]
    programs: ClassVar[list[str]] = []

    def setUp(self) -> None:
        shutil.copytree(ROOT / "examples/shop", self.project / "shop")
        self.done = threading.Event()
        self.outcomes: list[str] = []
        self.has_broken_release = False

    def test_only_a_broken_release_fails_requests(self) -> None:
        self.deploy("0", exit_code=0)
        started = time.monotonic()
        clients = self.nodes * CONNECTIONS_PER_NODE
        with ThreadPoolExecutor(len(clients)) as pool:
            loads = [pool.submit(self.send_requests, node) for node in clients]
            try:
                for rounds in itertools.count(1):
                    self.promote(str(rounds))
                    for service in PATHS:
                        self.revert(service)
                    for count in 4, 1, 2:
                        self.scale(count)
                    if len(self.outcomes) >= int(os.environ["REQUESTS"]):
                        break
            finally:
                self.done.set()
        for load in loads:
            load.result()
        self.check_outcomes(f"{rounds} rounds in {time.monotonic() - started:.0f} s")

    def send_requests(self, node: str) -> None:
        """Calls each service in turn through the node's gateway, without retries."""
        connection = http.client.HTTPConnection("127.0.0.1", GATEWAY_PORT, timeout=30)
        with self.network_of(node):
            for host, path in itertools.takewhile(lambda _: not self.done.is_set(), itertools.cycle(TARGETS)):
                may_be_broken = self.has_broken_release
                try:
                    headers = {"Host": host, "Content-Type": "application/json"}
                    connection.request("POST" if path in BODIES else "GET", path, BODIES.get(path), headers)
                    response = connection.getresponse()
                    body = response.read().decode()
                    is_expected = may_be_broken and "broken release" in body
                    outcome = "ok" if response.status == 200 else "broken" if is_expected else f"{host} on {node}: {body}"
                except (OSError, http.client.HTTPException) as error:
                    connection.close()
                    outcome = f"{host} on {node}: {error!r}"
                self.outcomes.append(outcome)
        connection.close()

    def check_outcomes(self, step: str) -> None:
        counts = Counter(self.outcomes.copy())
        total, broken, _ = counts.total(), counts.pop("broken", 0), counts.pop("ok", 0)
        print(f"{step}: {total} requests, {broken} failed by a broken release, {counts.total()} otherwise", flush=True)
        self.assertFalse(counts)

    def deploy(self, release: str, exit_code: int) -> str:
        variables = {"bin": os.environ["SHOP_BIN"], "build": "true", "dist": "../shop-dist", "hold": "1s", "release": release}
        flags = " ".join(f"'--var={name}={value}'" for name, value in variables.items())
        code, printed = self.machines.run("s1", f"synod up shop --profile=rollouts --detach {flags}", timeout=900)
        self.assertEqual(code, exit_code, printed)
        return str(printed)

    def services(self) -> dict[str, Any]:
        socket = self.machines.data_dir("s1") / "api.sock"
        status = json.loads(self.machines.must("s1", f"curl -sSf --unix-socket {socket} http://localhost/v1/apps/shop"))
        return {service["name"]: service for service in status["services"] if service["name"] in PATHS}

    def wait_for_instances(self, count: int) -> dict[str, str]:
        """Waits until each service has only `count` ready instances of its version. Returns the versions."""
        def has_settled(service: Any) -> bool:
            found = [(it["instance"]["version"], (it["status"] or {}).get("ready")) for it in service["instances"]]
            return found == [(service["version"], True)] * count

        wait_until(f"each service has {count} instances", lambda: all(map(has_settled, self.services().values())))
        return {name: service["version"] for name, service in self.services().items()}

    def promote(self, release: str) -> None:
        before = self.wait_for_instances(2)
        self.deploy(release, exit_code=0)
        self.assertFalse(before.items() & self.wait_for_instances(2).items())
        self.assertEqual([it["rollout"]["state"]["phase"] for it in self.services().values()], ["promoted"] * len(PATHS))
        self.check_outcomes(f"promoted release {release}")

    def revert(self, service: str) -> None:
        before = self.wait_for_instances(2)
        self.has_broken_release = True
        printed = self.deploy(f"broken-{service}", exit_code=1)
        self.has_broken_release = False
        rollout = self.services()[service]["rollout"]["state"]
        self.assertEqual(rollout["phase"], "reverted", printed)
        self.assertIn("the gate allows", rollout["failure"], printed)
        self.assertEqual(self.wait_for_instances(2), before)
        self.check_outcomes(f"reverted {service}")

    def scale(self, count: int) -> None:
        for service in PATHS:
            self.cli("scale", f"shop/{service}", str(count))
        self.wait_for_instances(count)
        self.check_outcomes(f"scaled to {count}")
