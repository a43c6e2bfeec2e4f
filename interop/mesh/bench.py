"""Measures the mesh beside two Envoy sidecars with mutual TLS and RBAC. `cargo xtask bench-mesh` runs it through harness.py.

It needs envoy, nginx, openssl and wrk in PATH. With BENCH_QUICK=1, it only shows that every measurement works.
"""

import contextlib
import http.client
import json
import math
import os
import re
import shlex
import socket
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, ClassVar

from fleet.cluster import ROOT
from mesh_case import MeshCase

ROUNDS, SECONDS, INSTANCES, CHANGES = (1, 1, 3, 4) if os.environ.get("BENCH_QUICK") else (7, 2, 20, 200)
TEMPLATES = ROOT / "xtask/src/bench_gateway"
BACKEND_PORT, PLAIN_PORT, TLS_PORT = 8000, 8001, 8002
MESHED_URL = f"http://backend:{BACKEND_PORT}"
CALLER_ID = "spiffe://bench.test/load"
# Both receivers check the caller, the method and the path.
RULE = "load GET /r7/orders/*"
RBAC = {"name": "rbac", "typed_config": {
    "@type": "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC",
    "rules": {"policies": {"load": {
        "principals": [{"authenticated": {"principal_name": {"exact": CALLER_ID}}}],
        "permissions": [{"and_rules": {"rules": [{"header": {"name": ":method", "string_match": {"exact": "GET"}}},
                                                 {"url_path": {"path": {"prefix": "/r7/orders/"}}}]}}]}}}}}
SUMMARY = """function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  print(summary.requests, errors, latency:percentile(99))
end"""


def template(name: str, folder: object, backend_port: int = BACKEND_PORT, plain_port: int = PLAIN_PORT) -> str:
    values = {"DIR": folder, "BACKEND": backend_port, "PLAIN": plain_port, "TLS": TLS_PORT}
    return re.sub(r"@([A-Z]+)@", lambda match: str(values[match[1]]), (TEMPLATES / name).read_text())


def cpu_us(pids: list[int]) -> float:
    return sum(int(file.read_text().split()[0]) for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e3


def pss_mib(pids: list[int]) -> float:
    return sum(int(re.findall(r"Pss: *(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())[0]) for pid in pids) / 1024


def report(name: str, unit: str, synod: float, envoy: float, limit: float) -> None:
    ratio = synod / envoy if envoy > 0 else math.nan
    print(f"{name:<28} synod {synod:8.1f} {unit:<4} envoy {envoy:8.1f} {unit:<4} ratio {ratio:5.2f}   target ≤ {limit}", flush=True)


class Benchmark(MeshCase):
    nodes: ClassVar[list[str]] = ["s1", "w1", "w2"]

    def start(self, node: str, port: int, command: str, config: str) -> int:
        """Starts a server outside Synod, and returns its process."""
        file = self.project / f"{node}-{port}.yaml"
        file.write_text(config)
        with self.network_of(node):
            process = self.enterContext(subprocess.Popen([*command.split(), file], stdout=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        self.wait_for(lambda: self.machines.run(node, f"ss -Hltn sport = {port}")[1])
        return process.pid

    def start_envoy(self, node: str, port: int, config: str) -> int:
        config = config.replace(f"127.0.0.1, port_value: {TLS_PORT}", f"{self.address('w1')}, port_value: {TLS_PORT}")
        return self.start(node, port, "envoy --concurrency 1 -l error --disable-hot-restart -c", config)

    def start_envoys(self) -> list[int]:
        self.machines.must("s1", "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench.test "
                                f"-addext subjectAltName=URI:{CALLER_ID} -out cert.pem -keyout cert.pem.key")
        backend = template("backend.conf", self.project).replace("127.0.0.1:", "")
        self.start("w1", BACKEND_PORT, "nginx -e stderr -c", backend)
        receiver = re.sub(r"( *)- name: router", rf"\1- {json.dumps(RBAC)}\n\g<0>", template("envoy_receiver.yaml", self.project))
        return [self.start_envoy("w1", TLS_PORT, receiver), self.start_envoy("s1", PLAIN_PORT, template("envoy_caller.yaml", self.project))]

    def wrk(self, url: str, connections: int, pids: list[int]) -> tuple[float, float]:
        """Returns the CPU time of `pids` per request, and the p99 latency, in microseconds."""
        is_meshed = url == MESHED_URL
        script = "summary.lua" if is_meshed else "dist/summary.lua"
        command = ["wrk", "-t1", f"-c{connections}", f"-d{SECONDS}s", "-s", script, f"{url}/r7/orders/7?full=1"]
        before = cpu_us(pids)
        output = self.cli("exec", "bank/load", "--", *command) if is_meshed else self.machines.must("s1", shlex.join(command))
        used = cpu_us(pids) - before
        requests, errors, p99_us = map(float, output.splitlines()[-1].split())
        self.assertTrue(requests and not errors, output)
        return used / requests, p99_us

    def measure_calls(self) -> None:
        envoys = self.start_envoys()
        (self.project / "dist/backend.conf").write_text("user root;\n" + template("backend.conf", "/tmp").replace("127.0.0.1:", ""))
        (self.project / "dist/summary.lua").write_text(SUMMARY)
        self.up(f"""
            mesh = true
            allow.backend = ["{RULE}"]
            {self.service("load", 0)}
            [service.backend]
            artifact = "dist"
            run = ["sh", "-c", "exec ./nginx -e stderr -p $PWD -c backend.conf"]
            ports.http = {BACKEND_PORT}
            place.require = "host=w1"
        """)
        synod, envoy = MESHED_URL, f"http://127.0.0.1:{PLAIN_PORT}"
        self.assert_blocked("bank/load", f"{synod}/r7/other")
        self.assertEqual(self.ask("s1", "call", f"{envoy}/r7/other")["body"], "RBAC: access denied")
        groups = [self.processes(node, command) for node in ("s1", "w1") for command in ("proxy", "shim")]
        self.assertTrue(all(groups))
        on_path = [pid for group in groups for pid in group]
        cpu = [(self.wrk(synod, 32, on_path)[0], self.wrk(envoy, 32, envoys)[0]) for _ in range(ROUNDS)]
        meshed, proxied = map(statistics.median, zip(*cpu, strict=True))
        report("CPU per call", "µs", meshed, proxied, 0.5)
        p99 = [[self.wrk(url, 1, [])[1] for url in (synod, envoy, f"http://{self.address('w1')}:{BACKEND_PORT}")] for _ in range(ROUNDS)]
        meshed, proxied, direct = map(statistics.median, zip(*p99, strict=True))
        report(f"p99 added to {direct:.0f} µs", "µs", meshed - direct, proxied - direct, 0.5)

    def measure_memory(self) -> None:
        """Compares equal numbers of idle instances and idle sidecars, so that both share their programs' pages alike."""
        known, before = self.helpers("w2"), pss_mib(self.data_plane("w2"))
        self.up(f"""
            mesh = true
            [service.idle]
            artifact = "dist"
            run = "sleep 1000"
            instances = {INSTANCES}
            ports.http = {BACKEND_PORT}
            health.ready = "none"
            place.require = "host=w2"
        """, "idle")
        helpers = sorted(self.helpers("w2") - known)
        self.assertGreaterEqual(len(helpers), INSTANCES)
        synod = pss_mib(helpers) + max(0, pss_mib(self.data_plane("w2")) - before)
        ports = range(9000, 9000 + INSTANCES)
        envoys = [self.start_envoy("w2", port, template("envoy_caller.yaml", self.project, plain_port=port)) for port in ports]
        report("memory per instance", "MiB", synod / INSTANCES, pss_mib(envoys) / INSTANCES, 0.25)
        self.cli("down", "idle")

    def helpers(self, node: str) -> set[int]:
        """Returns the node's shims and their descendants, except for the services' own programs."""
        found, pending = set(), self.processes(node, "shim")
        while pending:
            if Path(f"/proc/{(pid := pending.pop())}/comm").read_text() != "sleep\n":
                found.add(pid)
            pending += [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
        return found

    def request(self, path: str, body: Any = None) -> Any:
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(str(self.machines.data_dir("s1") / "api.sock"))
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            self.assertEqual(response.status, 200, response.read())

    def measure_rule_changes(self) -> None:
        """A caller on each node polls one service, while rollbacks to the previous release add and remove its rule."""
        callers = [f"on-{node}" for node in self.nodes]
        services = "".join(self.service(name, index, app="rules") for index, name in [*enumerate(callers), (1, "target")])
        for allowed in [], callers:
            self.up(f"mesh = true\nallow.target = {allowed}\n{services}", "rules")
        delays = []
        with ThreadPoolExecutor(len(callers)) as pool:
            for change in range(CHANGES):
                outcome, url = ["denied", "allowed"][change % 2], "http://target:8000/"
                for name in callers:
                    self.ask(f"rules/{name}", "time_of", url, ["allowed", "denied"][change % 2])
                times = [pool.submit(self.ask, f"rules/{name}", "time_of", url, outcome) for name in callers]
                time.sleep(0.02)
                began = time.monotonic()
                self.request("/v1/apps/rules/rollback", {})
                delays.append((max(it.result() for it in times) - began) * 1e3)
        delays.sort()
        print(f"{'changed rule on three nodes':<28} p99 {delays[math.ceil(0.99 * CHANGES) - 1]:.1f} ms, median "
              f"{statistics.median(delays):.1f} ms, from the start of the request   target p99 ≤ 100 ms", flush=True)

    def test_speed(self) -> None:
        self.measure_calls()
        self.measure_rule_changes()
        self.measure_memory()
