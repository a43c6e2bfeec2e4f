"""Envoy, gRPC for Go and gRPC for Python follow the xDS front through changes of an app without a failed request.

The suite also compares Envoy's responses with the gateway's, and checks closed routes and a rejected update.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from client import output_of
from cluster import free_ports, wait_until

PEER = Path(__file__).with_name("xds") / "peer.py"
GET, SET = "/shop.Stock/Get", "/shop.Stock/Set"
SERVICE = """
[service.{name}]
run = ["{python}", "{peer}", "{name}"]
env = {{ PYTHONPATH = "{packages}" }}
"""
STOCK = """ports.rpc = {{ proto = "grpc" }}
instances = {instances}
breaker = {{ failures = 5 }}
"""
NEXT = """ports.rpc = {{ proto = "grpc", port = {port} }}
"""
SPLIT = """
[route.split]
for = "stock"
to = [{ service = "stock", weight = 1 }, { service = "next", weight = 1 }]
"""
ROUTES = """ports.http = "auto"
balance = "latency"

[route]
limited = { for = "stock", path = "/shop.Stock/Set", to = "stock", max_body = "1KiB" }
rpc = { host = "rpc.test", to = "stock", deadline = "20s", retry = { methods = ["POST"] } }
all = { host = "*.test", to = "web" }
strip = { host = "web.test", path = "/strip", to = "web", strip = true }
prefix = { host = "web.test", path = "/prefix", to = "web", rewrite = { prefix = "/v2", host = "inner" } }
whole = { host = "web.test", path = "/whole", to = "web", rewrite = { path = "/other" } }
moved = { host = "web.test", path = "/moved", strip = true, redirect = { scheme = "https", host = "a.test", status = 308 } }
gone = { host = "web.test", path = "/gone", exact = true, respond = { status = 410, body = "gone" } }
query = { host = "web.test", path = "/if", query = { a = "b c" }, headers = { x-drop = "1" }, respond = { status = 203 } }
method = { host = "web.test", path = "/post", methods = ["POST", "PUT"], respond = { status = 202 } }
flaky = { host = "web.test", path = "/flaky", to = "web", retry = { attempts = 2 }, breaker = { failures = 9 } }
slow = { host = "web.test", path = "/slow", to = "web", timeout = "100ms" }
closed = { host = "web.test", path = "/a/very/long/path/to/admin", respond = { status = 200 }, allow = ["127.0.0.1"] }

[route.headers]
host = "web.test"
path = "/headers"
to = "web"
request_headers = { set = { x-set = "100%" }, remove = ["x-drop"] }
response_headers = { add = { x-added = "1" } }
"""
SAME_AS_GATEWAY = """GET /x  GET /strip  GET /strip/a?q=1  GET /strips  GET /prefix  GET /prefix/  GET /prefix/a  GET /whole/a?q
GET /moved/a?q  GET /gone  GET /gone/a  GET /if?a=c  GET /if?a=b%20c  PUT /post  GET /post  GET /flaky  GET /headers  GET /x/../gone"""


class Caller:
    """A process that calls without pause, and the lines that it has printed."""

    def __init__(self, name: str, process: subprocess.Popen[str]) -> None:
        self.name, self.process = name, process
        self.lines: list[str] = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or []:
            self.lines.append(line.strip())

    def failures(self) -> list[str]:
        return [f"{self.name}: {line}" for line in self.lines if not line.startswith("ok ")]


class Suite:
    def __init__(self, synod: Path, clients: Path, stack: contextlib.ExitStack) -> None:
        self.program, self.clients, self.stack = synod, clients, stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="interop-")))
        self.xds, self.gateway, self.envoy, self.fixed = free_ports(4)
        self.packages = clients / "python-grpc-health"
        self.environment = dict(
            os.environ,
            SYNOD_DATA_DIR=str(self.folder / "data"),
            SYNOD_GATEWAY_PORT=str(self.gateway),
            GRPC_XDS_BOOTSTRAP=str(self.folder / "grpc.json"),
            GRPC_VERBOSITY="ERROR",
            PYTHONPATH=str(self.packages),
        )
        self.callers: list[Caller] = []
        stack.callback(self.synod, "daemon", "stop")
        self.synod("daemon", "start", SYNOD_LISTEN_XDS=f"127.0.0.1:{self.xds}")
        stack.callback(self.synod, "down", "shop")

    def synod(self, *arguments: str, **variables: str) -> str:
        return output_of([self.program, *arguments], {**self.environment, **variables}, 120, self.folder)

    def status(self) -> Any:
        return json.loads(self.synod("xds", "status", "--output", "json"))

    def apply(self, instances: int, *, has_next: bool = True, has_split: bool = True) -> None:
        services = {"stock": STOCK.format(instances=instances), "web": ROUTES}
        if has_next:
            services["next"] = NEXT.format(port=self.fixed) + (SPLIT if has_split else "")
        fields = {"python": sys.executable, "peer": PEER, "packages": self.packages}
        tables = [SERVICE.format(name=name, **fields) + rest for name, rest in services.items()]
        (self.folder / "app.toml").write_text('app = "shop"\n' + "".join(tables))
        self.synod("up", "--detach")

    def spawn(self, *command: str | Path) -> subprocess.Popen[str]:
        process = subprocess.Popen(command, env=self.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def start_envoy(self, name: str, port: int) -> None:
        file = self.folder / f"{name}.json"
        file.write_text(self.synod("xds", "bootstrap", "envoy", "--id", name, "--port", str(port)))
        envoy = self.clients / "envoy/envoy/_bin/envoy"
        self.spawn(envoy, "--concurrency", "1", "--log-level", "critical", "--disable-hot-restart", "-c", file)

    def call(self, target: str, method: str) -> list[Caller]:
        python = [sys.executable, PEER, "call"]
        return [
            Caller("go", self.spawn(self.clients / "xds-go/client", f"xds:///{target}", method)),
            Caller("python", self.spawn(*python, f"xds:///{target}", method)),
            Caller("envoy", self.spawn(*python, f"127.0.0.1:{self.envoy}", method, target)),
        ]

    def first_results(self, target: str, method: str) -> list[str]:
        callers = self.call(target, method)
        wait_until(f"each client has called {target}", lambda: all(caller.lines for caller in callers))
        for caller in callers:
            caller.process.kill()
        return [caller.lines[0] for caller in callers]

    def reach(self, *services: str) -> set[int]:
        """Waits until each client's next calls reach one instance for each of `services`, and returns their pids."""
        starts = [len(caller.lines) for caller in self.callers]

        def pids() -> set[int]:
            failures = [line for caller in self.callers for line in caller.failures()]
            assert not failures, failures[:5]
            recent = [caller.lines[start:][-30:] for caller, start in zip(self.callers, starts, strict=True)]
            reached = {line.removeprefix("ok ") for lines in recent for line in lines}
            is_even = all(len(lines) == 30 and len(set(lines)) == len(services) for lines in recent)
            is_expected = is_even and sorted(name.split(":")[0] for name in reached) == sorted(services)
            return {int(name.split(":")[1]) for name in reached} if is_expected else set()

        return wait_until(f"the clients reach {services}", pids)

    def change(self, action: Callable[[], object], *services: str) -> None:
        """Checks that the clients reach `services` after `action`, also once the other instances have exited."""
        before = {int(line.split(":")[1]) for line in self.callers[0].lines if line.startswith("ok ")}
        action()
        gone = before - self.reach(*services)
        wait_until("the old instances have exited", lambda: not any(Path(f"/proc/{pid}").exists() for pid in gone))

    def follow_changes(self) -> int:
        self.callers = self.call("stock.shop", GET)
        self.reach("stock", "stock")
        self.change(lambda: self.apply(2), "stock", "stock", "next")
        self.change(lambda: self.apply(1), "stock", "next")
        # A service with a fixed port has no instance for a moment.
        self.change(lambda: self.synod("restart", "next"), "stock", "next")
        self.synod("daemon", "restart")
        wait_until("the clients have reconnected", lambda: sum("endpoints" in it["versions"] for it in self.status()["clients"]) == 3)
        self.change(lambda: self.apply(1, has_next=False), "stock")
        self.reach("stock")
        for caller in self.callers:
            caller.process.kill()
        return sum(len(caller.lines) for caller in self.callers)

    def compare_with_gateway(self) -> None:
        words = SAME_AS_GATEWAY.split()
        for method, path in zip(words[::2], words[1::2], strict=True):
            ours, theirs = request(self.gateway, method, path), request(self.envoy, method, path)
            assert ours == theirs, f"{method} {path}: the gateway returns {ours}, and Envoy {theirs}"
        assert request(self.envoy, "GET", "/slow")[0] == 504

    def check_targets(self) -> None:
        for result in self.first_results("rpc.test", GET):
            assert result.startswith("ok stock"), result
        for result in self.first_results("rpc.stock.shop", SET):
            assert result.upper().startswith("FAILED UNAVAILABLE"), result
        for path in ["/a/very/long/path/to/admin", "/a;x//very/long/path/to/%61dmin/users"]:
            status, body, *_ = request(self.envoy, "GET", path)
            assert status == 503 and "`allow`" in body, (path, status, body)
        closed = [(it["route"], it["client"]) for it in self.status()["closed_routes"]]
        assert {("shop/closed", "envoy"), ("shop/limited", "envoy"), ("shop/limited", "grpc")} <= set(closed), closed

    def check_rejection(self) -> None:
        assert not any(client["rejected"] for client in self.status()["clients"]), self.status()
        self.start_envoy("second", self.envoy)
        wait_until("the rejection is listed", lambda: "second rejected listeners" in self.synod("xds", "status"))
        assert "Address already in use" in self.synod("ps")


def request(port: int, method: str, path: str) -> tuple[int, str, str | None, str | None]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, headers={"Host": "web.test:80", "X-Set": "1", "X-Drop": "1"})
        response = connection.getresponse()
        return response.status, response.read().decode(), response.getheader("location"), response.getheader("x-added")


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def run(synod: Path, clients: Path) -> str:
    with contextlib.ExitStack() as stack:
        suite = Suite(synod, clients, stack)
        suite.apply(2, has_split=False)
        (suite.folder / "grpc.json").write_text(suite.synod("xds", "bootstrap", "grpc"))
        suite.start_envoy("envoy", suite.envoy)
        try:
            wait_until("Envoy listens", lambda: is_open(suite.envoy))
            suite.compare_with_gateway()
            calls = suite.follow_changes()
            suite.check_targets()
            suite.check_rejection()
        except (AssertionError, TimeoutError) as error:
            raise AssertionError(f"{error}\n{suite.synod('xds', 'status')}") from error
        return f"none of {calls} calls failed"
