"""Starts Synod or Consul servers, and their clients. Ports are fixed: each suite has its own network namespace."""

import json
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPMessage
from pathlib import Path
from typing import Any

# On a busy machine, the Spring app alone takes 90 seconds to start.
TIMEOUT = 240


def expect(actual: object, expected: object) -> None:
    assert actual == expected, f"got {actual!r}, expected {expected!r}"


def wait_for(read: Callable[[], object], expected: object) -> None:
    """Calls `read` until it returns `expected`. It may fail meanwhile."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return expect(read(), expected)
        except (AssertionError, OSError, HTTPException):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


@dataclass
class Response:
    status: int
    headers: HTTPMessage
    body: Any
    """Decoded JSON, or text."""


@dataclass
class Endpoint:
    """An HTTP server on loopback."""

    port: int

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def send(self, method: str, path: str, body: object = b"") -> Response:
        with closing(HTTPConnection(self.address, timeout=TIMEOUT)) as connection:
            connection.request(method, path, body if isinstance(body, bytes) else json.dumps(body))
            response = connection.getresponse()
            text = response.read().decode(errors="backslashreplace")
        is_json = text and "json" in response.headers.get_content_type()
        return Response(response.status, response.headers, json.loads(text) if is_json else text)

    def call(self, method: str, path: str, body: object = b"") -> Any:
        response = self.send(method, path, body)
        assert response.status == 200, f"{method} {path}: {response.status} {response.body}"
        return response.body

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def put(self, path: str, body: object = b"") -> Any:
        return self.call("PUT", path, body)


@dataclass
class Server(Endpoint):
    """Serves Consul's API at `port`, DNS at the next port, and its peers at the one after that."""

    process: subprocess.Popen[bytes]

    def register(self, name: str, instance: str, **fields: object) -> None:
        """Registers an instance with a passing TTL check."""
        check = {"TTL": "1h", "Status": "passing"}
        self.put("/v1/agent/service/register", {"Name": name, "ID": instance, "Check": check, **fields})

    def mark(self, instance: str, verb: str) -> None:
        self.put(f"/v1/agent/check/{verb}/service:{instance}")

    def wait_for_nodes(self, count: int) -> None:
        wait_for(lambda: len(self.get("/v1/health/state/passing")), count)


@dataclass
class Harness:
    """Writes files to the current directory. Processes end with the namespace."""

    synod: Path
    clients: Path
    against_consul: bool
    seeds: range
    next_port: int = 10_000

    def program(self, name: str) -> Path:
        return self.clients / "consul/bin" / name

    def spawn(self, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
        with open(f"{name}.log", "ab") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def run(self, *command: str | Path, stdin: str = "", status: int = 0) -> str:
        done = subprocess.run(command, check=False, input=stdin, capture_output=True, text=True, timeout=TIMEOUT)
        assert done.returncode == status, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def cluster(self, size: int = 3, *, consul: bool = False, acl: bool = False) -> list[Server]:
        """Starts the servers n0, n1 and so on, and waits until they are ready."""
        ports = [self.next_port + 10 * n for n in range(size)]
        self.next_port += 100
        command = self._consul_command if consul or self.against_consul else self._synod_command
        servers = [Server(port, self.spawn(f"server-{port}", *command(n, ports, acl))) for n, port in enumerate(ports)]
        if acl:
            wait_for(lambda: all(server.send("GET", "/v1/kv/a").status == 403 for server in servers), True)
        else:
            for server in servers:
                server.wait_for_nodes(size)
        return servers

    def _synod_command(self, n: int, ports: list[int], acl: bool) -> list[str | Path]:
        members = ",".join(f"n{i}=http://127.0.0.1:{port + 2}" for i, port in enumerate(ports))
        flags = [f"--name=n{n}", f"--initial-cluster={members}", *(["--consul-acl=deny"] if acl else [])]
        for offset, listener in enumerate(["consul", "dns", "peer", "client"]):
            flags.append(f"--listen-{listener}=127.0.0.1:{ports[n] + offset}")
        return [self.synod, f"--data-dir=data-{ports[n]}", "server", *flags]

    def _consul_command(self, n: int, ports: list[int], acl: bool) -> list[str | Path]:
        port = ports[n]
        config = {
            "server": True,
            "node_name": f"n{n}",
            "data_dir": f"data-{port}",
            "bind_addr": "127.0.0.1",
            "ports": {"http": port, "dns": port + 1, "server": port + 2, "serf_lan": port + 3, "serf_wan": -1},
            "bootstrap_expect": len(ports),
            "retry_join": [f"127.0.0.1:{ports[0] + 3}"],
            "retry_interval": "200ms",
            "performance": {"raft_multiplier": 1},
            "disable_update_check": True,
            "check_update_interval": "0s",
            "dns_config": {"enable_truncate": True},
            "acl": {"enabled": acl, "default_policy": "deny"},
        }
        Path(f"consul-{port}.json").write_text(json.dumps(config))
        return [self.program("consul"), "agent", f"-config-file=consul-{port}.json"]
