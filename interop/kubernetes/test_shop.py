"""The shop runs on three servers in a `restricted` namespace, while Pods, a server and the API server are killed.

$SHOP_BIN has the shop's programs.
"""

import contextlib
import os
import re
import shlex
import shutil
import threading
import time
from collections.abc import Iterator
from typing import Any

import images
import node
from harness import REGISTRY, ROOT, KubeCase, request, run, wait_for

HOST = "shop.test"
# The count runs in a Pod that no fault hits, and outlives the connection through the API server.
COUNT = "(python3 count.py --until /tmp/stop; echo exit $?) >/tmp/count 2>&1 &"
# Pods without a CPU request get almost no time while the servers keep the node busy.
DEFAULT_REQUESTS = """
apiVersion: v1
kind: LimitRange
metadata: {name: defaults}
spec: {limits: [{type: Container, defaultRequest: {cpu: 40m}}]}
"""


class ShopTest(KubeCase):
    shared = False

    def test_shop(self) -> None:
        for step in [self.install_synod, self.deploy, self.smoke_test, self.repeat_up, self.update_and_roll_back,
                     self.count_during_faults, self.smoke_test]:
            began = time.monotonic()
            try:
                step()
            except AssertionError:
                print(self.kubectl("get", "pods", status=None), self.cli("ps", status=None),
                      self.kubectl("logs", "--selector", "synod/component", "--prefix", "--tail", "20", status=None))
                raise
            print(f"{step.__name__}: {time.monotonic() - began:.0f} s", flush=True)

    def install_synod(self) -> None:
        self.kubectl("apply", "-f", "-", stdin=DEFAULT_REQUESTS)
        page = (ROOT / "docs/kubernetes/install.md").read_text().replace("\\\n", "")
        words = re.findall("^synod (kube install .*--servers 3 .*)$", page, re.MULTILINE)[0].split()
        local = {"--namespace": self.namespace, "--registry": f"{REGISTRY}/team", "--image": os.environ["TEST_IMAGE"]}
        for flag, value in local.items():
            words[words.index(flag) + 1] = value
        self.cli(*words)
        self.address = self.gateway()

    def deploy(self) -> None:
        self.shop = shutil.copytree(ROOT / "examples/shop", self.root / "examples/shop")
        run("sh", self.shop / "dist.sh", os.environ["SHOP_BIN"], self.shop / "dist")
        images.python()
        self.put("registries.conf", f'[[registry]]\nprefix = "docker.io"\nlocation = "{REGISTRY}"\ninsecure = true')
        self.put("storage.conf", f'[storage]\ndriver = "vfs"\ngraphroot = "{self.root}/graph"\nrunroot = "{self.root}/run"')
        self.variables.update(SYNOD_BUILDER="buildah", CONTAINERS_REGISTRIES_CONF=f"{self.root}/registries.conf",
                              CONTAINERS_STORAGE_CONF=f"{self.root}/storage.conf")
        self.follow_readme("--profile kubernetes")

    def follow_readme(self, words: str) -> str:
        """Runs the command of the shop's README that contains `words`."""
        [command] = re.findall(f"^synod (.*{words}.*)$", (self.shop / "README.md").read_text(), re.MULTILINE)
        return self.cli(*shlex.split(command))

    def smoke_test(self) -> None:
        self.assertIn("all is well", self.follow_readme("exec shop/"))

    def writes(self) -> list[str]:
        """Returns the write requests of the servers and the command line. Dry runs and streams store nothing."""
        users = (f"system:serviceaccount:{self.namespace}:", "kubernetes-super-admin")
        uris = [event["requestURI"] for event in node.audited_writes() if event["user"]["username"].startswith(users)]
        return [uri for uri in uris if f"/{self.namespace}/" in uri and not re.search("dryRun=|/portforward|/exec", uri)]

    def repeat_up(self) -> None:
        before = self.writes()
        self.assertTrue(any("/deployments/order" in uri for uri in before), "the audit log misses the servers' writes")
        self.follow_readme("--profile kubernetes")
        self.assertEqual(self.writes()[len(before):], [])

    def pods(self, service: str) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", "--selector", f"synod/service={service}")["items"]}

    @contextlib.contextmanager
    def browsing(self) -> Iterator[None]:
        """Checks that no request fails. Each passes the gateway, `order`, the Service of `stock`, and `$SYNOD_URL`."""
        responses, stop = [], threading.Event()

        def browse() -> None:
            while not stop.wait(0.02):
                responses.append(request(self.address, "/api/goods", HOST))
                # The gateway does not retry a POST that may have arrived.
                responses.append(request(self.address, "/api/login", HOST, '{"name": "a"}', {"Content-Type": "application/json"}))

        (thread := threading.Thread(target=browse)).start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
        self.assertTrue(responses)
        self.assertEqual([response for response in responses if response[0] != 200], [])

    @contextlib.contextmanager
    def replacing(self, *services: str) -> Iterator[None]:
        old = [f"pod/{name}" for service in services for name in self.pods(service)]
        yield
        self.kubectl("wait", "--for", "delete", "--timeout", "3m", *old)

    def update_and_roll_back(self) -> None:
        manifest = self.shop / "app.toml"
        original = manifest.read_text()
        manifest.write_text(re.sub(r"\[profile.kubernetes.service.(order|stock)]", r'\g<0>\nenv.EDITION = "2"', original))
        with self.browsing():
            with self.replacing("order", "stock"):
                self.follow_readme("--profile kubernetes")
            self.assertEqual(self.shell("order", "echo ${EDITION:-1}"), "2")
            with self.replacing("order", "stock"):
                self.cli("rollback", "--app", "shop")
            self.assertEqual(self.shell("order", "echo ${EDITION:-1}"), "1")
        manifest.write_text(original)

    def shell(self, service: str, script: str) -> str:
        return self.kubectl("exec", f"deployment/{service}", "--", "sh", "-c", script).strip()

    def wait_for_sales(self) -> None:
        """Waits until the tally has seen more shipped orders."""
        def shipped() -> int:
            counts = re.findall(r'"order.shipped": (\d+)', request(self.address, "/api/tally", HOST)[1])
            return int(counts[0]) if counts else 0

        before = wait_for(shipped)
        wait_for(lambda: shipped() > before + 10)

    def count_during_faults(self) -> None:
        self.shell("mail", COUNT)
        self.wait_for_sales()
        for fault in [self.kill_pods, self.kill_server, self.kill_api_server]:
            fault()
            self.wait_for_sales()
        self.shell("mail", "touch /tmp/stop")
        wait_for(lambda: "exit" in self.shell("mail", "cat /tmp/count"))
        self.assertIn("money and goods are in balance\nexit 0", self.shell("mail", "cat /tmp/count"))
        self.kubectl("wait", "pods", "--field-selector", "status.phase!=Succeeded", "--for", "condition=Ready", "--timeout", "3m")

    def kill_pods(self) -> None:
        for service in ["list", "order", "payment", "shipping", "stock"]:
            node.kill_container(self.pods(service).popitem()[1])

    def kill_server(self) -> None:
        """Kills the store's leader, which comes back in a new Pod with another address."""
        name = wait_for(self.leader)
        node.kill_container(self.get("pod", name))
        self.kubectl("delete", "pod", name, "--now")

    def leader(self) -> str | None:
        store = self.json("member", "list")
        return next((member["name"] for member in store["members"] if member["id"] == store["leader"]), None)

    def kill_api_server(self) -> None:
        node.kill_api_server()
        try:
            self.wait_for_sales()
        finally:
            node.start_api_server()
        # Sagas continue only if the watch of Pods has recovered.
        self.kubectl("delete", "pods", "--selector", "synod/service=payment", "--now")
