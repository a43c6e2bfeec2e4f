"""Measures the time from a ready Pod to its first request, and the memory of an idle server with many Pods.

The Pods are on a node without a kubelet, and the benchmark writes their statuses. One web server responds at all their
addresses. $BENCH_PODS and $BENCH_ROUNDS change the size.
"""

import http.client
import ipaddress
import json
import math
import os
import re
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from harness import WEB, KubeCase, kubectl, request, run, wait_for

PODS, ROUNDS = int(os.environ.get("BENCH_PODS", "1000")), int(os.environ.get("BENCH_ROUNDS", "300"))
NETWORK = ipaddress.ip_network("10.250.0.0/16")
SERVICE = f'image = "{WEB}"\nports.http = 8080\nplace.require = "hollow=true"'
MANIFEST = f"""
app = "bench"
[service.idle]
{SERVICE}
instances = {PODS - 2}
[service.web]
{SERVICE}
instances = 2
[route.web]
host = "bench.test"
to = "web"
"""


class AddressHandler(BaseHTTPRequestHandler):
    """Responds with the address that the request arrived at."""

    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_GET(self) -> None:
        body = self.connection.getsockname()[0].encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Benchmark(KubeCase):
    def setUp(self) -> None:
        self.assertIn("TEST_NODE_DIR", list(os.environ), "the benchmark needs the cluster of node.py")
        super().setUp()
        proxy = self.enterContext(subprocess.Popen(["kubectl", "proxy", "--port", "0"], stdout=subprocess.PIPE, text=True))
        self.addCleanup(proxy.terminate)
        assert proxy.stdout
        self.api = proxy.stdout.readline().split()[-1]
        self.addresses = map(str, NETWORK.hosts())
        run("ip", "route", "replace", "local", str(NETWORK), "dev", "lo")
        threading.Thread(target=ThreadingHTTPServer(("", 8080), AddressHandler).serve_forever, daemon=True).start()
        self.add_node()

    def set_status(self, path: str, status: dict[str, Any]) -> None:
        connection, headers = http.client.HTTPConnection(self.api), {"Content-Type": "application/merge-patch+json"}
        connection.request("PATCH", f"/api/v1/{path}/status", json.dumps({"status": status}), headers)
        response = connection.getresponse()
        self.assertEqual(response.status, 200, response.read())
        connection.close()

    def add_node(self) -> None:
        labels = self.get("node", "box")["metadata"]["labels"] | {"hollow": "true", "kubernetes.io/hostname": "hollow"}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "hollow", "labels": labels},
                "status": {"capacity": {"cpu": "1000", "memory": "1Ti", "pods": str(PODS)}}}
        kubectl("create", "-f", "-", stdin=json.dumps(node))
        self.addCleanup(kubectl, "delete", "node", "hollow")

        def send_heartbeats() -> None:
            while not stop.wait(5):
                self.set_status("nodes/hollow", {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now()}]})

        self.addCleanup((stop := threading.Event()).set)
        threading.Thread(target=send_heartbeats, daemon=True).start()

    def set_pod(self, name: str, address: str, is_ready: bool) -> None:
        container = {"name": "main", "image": WEB, "imageID": WEB, "ready": is_ready, "started": True, "restartCount": 0,
                     "state": {"running": {"startedAt": self.started}}}
        self.set_status(f"namespaces/{self.namespace}/pods/{name}", {
            "phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "containerStatuses": [container],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now()}]})

    def scheduled_pods(self) -> list[str]:
        names = self.kubectl("get", "pods", "--field-selector", "spec.nodeName=hollow", "--output", "name")
        return re.findall(r"pod/(\S+)", names)

    def time_to_traffic(self, gateway: str, pod: str) -> float:
        """Returns milliseconds, which include the API server's write of the status."""
        address = next(self.addresses)
        self.set_pod(pod, address, is_ready=False)
        wait_for(lambda: len({request(gateway, "/", "bench.test") for _ in range(20)}) == 1)
        began = time.monotonic()
        self.set_pod(pod, address, is_ready=True)
        while (response := request(gateway, "/", "bench.test")) != (200, address):
            self.assertLess(time.monotonic() - began, 60, response)
        return (time.monotonic() - began) * 1000

    def server_memory(self, field: str) -> int:
        """Returns the sum over the server's processes, in MiB."""
        container = self.get("pod", "synod-server-0")["status"]["containerStatuses"][0]["containerID"].split("/")[-1]
        pids = re.findall(r"^\d+", run("ctr", "--namespace", "k8s.io", "tasks", "ps", container), re.MULTILINE)
        text = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
        return sum(map(int, re.findall(rf"^{field}: +(\d+)", text, re.MULTILINE))) // 1024

    def test_speed(self) -> None:
        self.started = now()
        self.put("app.toml", MANIFEST)
        self.cli("up", "--detach", "--wait", "1s", status=5)
        self.kubectl("wait", "deployment/idle", "--for", "create")
        self.kubectl("wait", "deployment/idle", "--for", f"jsonpath={{.status.replicas}}={PODS - 2}", "--timeout", "5m")
        wait_for(lambda: len(self.scheduled_pods()) == PODS)
        for name in (pods := self.scheduled_pods()):
            self.set_pod(name, next(self.addresses), is_ready=True)
        self.cli("up", "--detach")
        time.sleep(20)  # The figure is that of an idle server.
        print(f"server with {PODS} Pods: {self.server_memory('Pss')} MiB PSS, "
              f"{self.server_memory('Anonymous')} MiB of it anonymous (target: 150 MiB)")
        gateway = self.gateway()
        times = sorted(self.time_to_traffic(gateway, max(pods)) for _ in range(ROUNDS))
        print(f"ready Pod to traffic, {ROUNDS} rounds: p50 {times[ROUNDS // 2]:.0f} ms, "
              f"p99 {times[math.ceil(ROUNDS * 0.99) - 1]:.0f} ms, max {times[-1]:.0f} ms (target: p99 200 ms)")


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
