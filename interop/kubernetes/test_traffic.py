"""Tests routes, calls between services, `$SYNOD_URL`, and moving events with a backup."""

import http.client
import json
import os
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import images
from harness import KubeCase, request, run, wait_for

MANIFEST = """
app = "calls"

[config.program]
file = "caller.txt"

[config.limits]
file = "limits.json"

[secret.key]
file = "key"

[service.api]
image = "IMAGE"
run = ["sh", "-c", "exec python3 $SYNOD_FILES/caller.py"]
files = { "caller.py" = "config.program" }
ports.http = 8000
resources.cpu = 0.3
retry = { attempts = 2 }
env.GUARDED = "${route.guarded.url}"

[route.open]
host = "open.test"
to = "api"

[route.guarded]
host = "guarded.test"
path = "/guarded"
tls = "local"
auth.keys = { consumers = { ann = "secret.key" } }
to = "api"

[subscription.paid]
on = "paid"
to = "api:/delivered"

[saga.order]
steps = [{ name = "pay", call = "api:/step", undo = "api:/undo" }]
"""
KEY = "a-key-for-the-guarded-route"


class Traffic(KubeCase):
    def test_traffic(self) -> None:
        self.put("caller.txt", Path(__file__).with_name("caller.py").read_text())
        self.put("limits.json", '{"orders": 7}')
        self.put("key", KEY)
        self.up(MANIFEST.replace("IMAGE", images.python()))
        self.address = self.gateway()
        wait_for(lambda: request(self.address, "/call/API_URL/", "open.test")[0] == 200)
        for check in (self.check_app_api, self.check_telemetry, self.check_internal_calls, self.check_tls,
                      self.check_gateway_restart, self.check_token_expires):
            with self.subTest(check.__name__):
                check()

    def call(self, path: str, body: object = None, key: str = "", status: int = 200) -> str:
        found, text = request(self.address, path, "open.test", json.dumps(body) if body else None, {"X-Api-Key": key})
        self.assertEqual(found, status, text)
        return text

    def check_app_api(self) -> None:
        self.call("/call/SYNOD_URL/v1/events", {"specversion": "1.0", "id": "1", "source": "/", "type": "paid"})
        wait_for(lambda: "/delivered" in self.call("/"))
        self.assertIn("done", self.cli("saga", "start", "order"))
        self.assertEqual(json.loads(self.call("/call/SYNOD_URL/v1/config/limits")), {"orders": 7})
        self.assertIn("on Kubernetes", self.cli("projection", "rebuild", "api", status=None))

    def check_telemetry(self) -> None:
        now, trace = str(time.time_ns()), os.urandom(16).hex()
        span = {"traceId": trace, "spanId": trace[:16], "name": "pay", "startTimeUnixNano": now, "endTimeUnixNano": now}
        self.call("/call/SYNOD_URL/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
        wait_for(lambda: '"api-0-' in self.cli("trace", "show", trace, "--output", "json", status=None), 30)

    def check_internal_calls(self) -> None:
        self.assertEqual(self.call("/call/API_URL/flaky").count("/flaky"), 2)
        self.call("/call/GUARDED/guarded", status=401)
        self.call("/call/GUARDED/guarded", key=KEY)
        self.assertEqual(request(self.address, "/guarded", "api-http-gateway")[0], 404)

    def check_tls(self) -> None:
        with closing(http.client.HTTPConnection(self.address)) as connection:
            connection.request("GET", "/guarded", headers={"Host": "guarded.test"})
            self.assertEqual(connection.getresponse().headers["Location"], "https://guarded.test/guarded")
        trust = ssl.create_default_context(cadata=self.cli("cert", "ca", stderr=False))
        with closing(http.client.HTTPConnection("guarded.test")) as connection:
            plain = socket.create_connection((self.address.split(":")[0], 443))
            connection.sock = trust.wrap_socket(plain, server_hostname="guarded.test")
            connection.request("GET", "/guarded", headers={"X-Api-Key": KEY})
            self.assertEqual(connection.getresponse().status, 200)

    def check_gateway_restart(self) -> None:
        old = self.kubectl("get", "pods", "--selector=synod/component=gateway", "--output=name").split()
        self.kubectl("rollout", "restart", "deployment/synod-gateway")
        with ThreadPoolExecutor() as pool, closing(http.client.HTTPConnection(self.address, timeout=30)) as connection:
            gone = pool.submit(self.kubectl, "wait", "--for=delete", "--timeout=3m", *old)
            while not gone.done():
                # This client reconnects only after `Connection: close`, and never retries.
                connection.request("POST", "/call/API_URL/", headers={"Host": "open.test"})
                response = connection.getresponse()
                self.assertEqual(response.status, 200, response.read())
            gone.result()

    def check_token_expires(self) -> None:
        headers = {"Authorization": f"Bearer {json.loads(self.call('/'))['token']}"}
        server = f"{self.get('service', 'synod')['spec']['clusterIP']}:7982"
        self.assertEqual(request(server, "/v1/events", headers=headers)[0], 200)
        self.cli("down")
        wait_for(lambda: request(server, "/v1/events", headers=headers)[0] == 401)


class Moving(KubeCase):
    shared = False

    def local(self, directory: str, *args: str, status: int | None = 0) -> str:
        variables = {**self.variables, "SYNOD_DATA_DIR": str(self.root.parent / directory), "SYNOD_GATEWAY_PORT": "0"}
        del variables["SYNOD_CONTEXT"]
        return run(os.environ["SYNOD_BINARY"], *args, status=status, cwd=self.root, env=variables)

    def start_locally(self, directory: str) -> None:
        self.addCleanup(self.local, directory, "daemon", "stop", status=None)
        self.addCleanup(self.local, directory, "down", status=None)
        self.local(directory, "up", "--detach")

    def snapshot(self, *args: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = ["kubectl", "--namespace", self.namespace, "exec", "-i", "synod-server-0", "--", "synod", "snapshot", *args]
        return subprocess.run(command, input=stdin, capture_output=True, check=False)

    def test_events_move_to_kubernetes_and_back(self) -> None:
        backup = self.root / "backup"
        self.put("app.toml", 'app = "bank"\n[service.idle]\nrun = "sleep 600"\n')
        self.start_locally("first")
        self.local("first", "event", "publish", "opened")
        self.local("first", "snapshot", "save", "--with-key", "backup")
        with ThreadPoolExecutor() as pool:
            installed = pool.submit(self.install, "--restore")
            wait_for(lambda: b"add --data-only" in self.snapshot("restore", "-", stdin=backup.read_bytes()).stderr)
            restored = self.snapshot("restore", "--data-only", "-", stdin=backup.read_bytes())
            self.assertEqual(restored.returncode, 0, restored.stderr)
            installed.result()
        self.kubectl("exec", "synod-server-0", "--", "synod", "event", "publish", "paid", "--app", "bank")

        backup.write_bytes(self.snapshot("save", "--with-key", "-").stdout)
        self.assertIn("add --data-only", self.local("second", "snapshot", "restore", "backup", status=2))
        self.local("second", "snapshot", "restore", "--data-only", "backup")
        self.start_locally("second")
        self.assertRegex(self.local("second", "event", "ls"), "(?s)opened.*paid")
