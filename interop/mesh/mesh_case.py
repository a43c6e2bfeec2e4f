"""The base class of the mesh tests: nodes on one bridge, and a machine named `outside` that runs no Synod."""

import contextlib
import ctypes
import json
import os
import shlex
import shutil
import socketserver
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, ClassVar

import peer
from fleet.cluster import Cluster
from machines import call

GATEWAY_PORT = 8080


class MeshCase(unittest.TestCase):
    """The tests of a class share the machines. Several `nodes` form a cluster, whose only server is the first."""

    nodes: ClassVar[list[str]] = ["s1"]
    # `synod` is the machines' ordinary user.
    user = "root"
    # The files of the artifact `dist`.
    programs: ClassVar[list[str]] = [peer.__file__, shutil.which("nginx") or "nginx"]
    machines: ClassVar[Cluster]
    project: ClassVar[Path]

    @classmethod
    def setUpClass(cls) -> None:
        assert "IN_TEST_NAMESPACES" in os.environ, "run this test through harness.py"
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.machines = Cluster(folder, Path(os.environ["SYNOD_BINARY"]), cls.nodes, "outside")
        cls.addClassCleanup(cls.stop)
        cls.project = folder / cls.nodes[0] / "home"
        (cls.project / "dist").mkdir()
        for program in cls.programs:
            shutil.copy(program, cls.project / "dist")
        for name in "subuid", "subgid":
            (folder / cls.nodes[0] / "etc" / name).write_text("synod:1000000:65536\n")
        cls.machines.must(cls.nodes[0], f"chown -R {cls.user} .")
        for node in cls.nodes:
            (folder / node / "etc/resolv.conf").write_text(f"nameserver {cls.address('outside')}\n")
        if len(cls.nodes) > 1:
            cls.cli("cluster", "init", "--advertise", cls.address(cls.nodes[0]))
            for node in cls.nodes[1:]:
                cls.cli("join", cls.json("cluster", "token")["token"], on=node)
            for node in cls.nodes:
                cls.cli("node", "label", node, f"host={node}")

    @classmethod
    def stop(cls) -> None:
        """The end of the namespaces would leave the instances' cgroups behind."""
        for node in cls.nodes:
            cls.cli(*(["cluster", "leave", "--force"] if len(cls.nodes) > 1 else ["down", "--all"]), on=node, check=False)
        for name, holder in cls.machines.holders.items():
            cls.machines.kill(name)
            call("ip", "link", "delete", name)
            holder.kill()
            holder.communicate()
        call("ip", "link", "delete", "hub")

    @classmethod
    def address(cls, machine: str) -> str:
        return str(cls.machines.addresses[machine])

    @classmethod
    def node(cls, index: int) -> str:
        """On a single machine, every index means that machine."""
        return cls.nodes[index % len(cls.nodes)]

    @classmethod
    def node_identity(cls, node: str) -> str:
        return f"node.{node}" if len(cls.nodes) > 1 else "node.local"

    @classmethod
    def cli(cls, *arguments: str, on: str = "", check: bool = True) -> str:
        command = shlex.join(["sudo", "-u", cls.user, "synod", *arguments] if cls.user != "root" else ["synod", *arguments])
        node = on or cls.nodes[0]
        return str(cls.machines.must(node, command) if check else cls.machines.run(node, command)[1])

    @classmethod
    def json(cls, *arguments: str, on: str = "") -> Any:
        return json.loads(cls.cli("--quiet", *arguments, "--output", "json", on=on))

    @classmethod
    def service(cls, name: str, node: int, settings: str = "", app: str = "bank") -> str:
        """Returns the tables of a service that runs peer.py, and of the route through which `ask` reaches it."""
        return f"""
            [route.{name}]
            host = "control-{name}.{app}.localhost"
            to = "{name}"
            [service.{name}]
            artifact = "dist"
            run = "python3 peer.py"
            place.require = "host={cls.node(node)}"
            stop.grace = "100ms"
            ports.http = 8000
            {settings}
        """

    @classmethod
    def up(cls, manifest: str, app: str = "bank") -> None:
        (cls.project / f"{app}.toml").write_text(f'app = "{app}"\n{manifest}')
        cls.cli("up", f"{app}.toml", "--detach", "--wait", "60s")

    @classmethod
    @contextlib.contextmanager
    def network_of(cls, machine: str) -> Iterator[None]:
        """Moves this thread into the machine's network, where it is a process outside the mesh."""
        with open("/proc/thread-self/ns/net") as own, open(f"/proc/{cls.machines.holders[machine].pid}/ns/net") as other:
            assert ctypes.CDLL(None).setns(other.fileno(), 0) == 0
            try:
                yield
            finally:
                assert ctypes.CDLL(None).setns(own.fileno(), 0) == 0

    @classmethod
    def serve(cls, machine: str, address: Any, handler: Any = peer.Echo, kind: Any = peer.TcpServer) -> None:
        with cls.network_of(machine):
            server: socketserver.BaseServer = cls.enterClassContext(kind(address, handler))
        peer.start(server)
        cls.addClassCleanup(server.shutdown)

    @classmethod
    def ask(cls, caller: str, function: str, *arguments: object) -> Any:
        """Runs a function of peer.py in `APP/SERVICE`, or on a machine outside the mesh."""
        if "/" not in caller:
            with cls.network_of(caller):
                return getattr(peer, function)(*arguments)
        app, service = caller.split("/")
        url = f"http://control-{service}.{app}.localhost:{GATEWAY_PORT}/run"
        result = cls.ask(cls.nodes[0], "call", url, "POST", None, json.dumps([function, *arguments]))
        assert "value" in result, f"{caller} cannot run {function}{arguments}: {result}\n{cls.machines.journals()}"
        return result["value"]

    @classmethod
    def edges(cls, app: str = "bank") -> list[dict[str, Any]]:
        return list(cls.json("mesh", "status", app)["edges"])

    @classmethod
    def data_plane(cls, node: str) -> list[int]:
        return cls.processes(node, "proxy")

    @classmethod
    def processes(cls, node: str, command: str) -> list[int]:
        """Returns the processes that run `synod COMMAND`."""
        found = []
        for pid in cls.machines.processes(node):
            with contextlib.suppress(OSError):
                if command in Path(f"/proc/{pid}/cmdline").read_text().split("\0")[1:4]:
                    found.append(pid)
        return found

    def wait_for(self, condition: Callable[[], object], describe: Callable[[], object] = str) -> None:
        deadline = time.monotonic() + peer.TIMEOUT
        while not condition():
            if time.monotonic() > deadline:
                self.fail(f"timed out: {describe()}")
            time.sleep(0.05)

    def wait_for_outcome(self, caller: str, url: str, *outcomes: str) -> None:
        """Nodes learn of a change a moment after the command has returned."""
        self.wait_for(lambda: self.ask(caller, "call", url)["outcome"] in outcomes, lambda: (url, self.ask(caller, "call", url)))

    def assert_allowed(self, caller: str, url: str, *options: object, seen_as: str = "") -> None:
        result = self.ask(caller, "call", url, *options)
        self.assertEqual(result["outcome"], "allowed", (caller, url, result))
        if seen_as:
            self.assertEqual(result["callers"], [seen_as], (caller, url))

    def assert_blocked(self, caller: str, url: str, *options: object, outcomes: tuple[str, ...] = ("denied", "refused")) -> None:
        result = self.ask(caller, "call", url, *options)
        self.assertIn(result["outcome"], outcomes, (caller, url, result))

    @contextlib.contextmanager
    def assert_shown(self, caller: str, target: str, port: str, verdict: str = "denied") -> Iterator[None]:
        """Checks that the block adds to an edge of `synod mesh status`."""
        def count() -> int:
            return sum(it["count"] for it in self.edges() if (it["caller"], it["target"], it["port"], it["verdict"]) == key)

        key = (caller if "/" in caller else self.node_identity(caller), target, port, verdict)
        before = count()
        yield
        self.wait_for(lambda: count() > before, lambda: f"{key} is not among {self.edges()}")

    @contextlib.contextmanager
    def load(self, caller: str, urls: list[str]) -> Iterator[Callable[[], None]]:
        """Checks that no call fails during the block. Yields a function that waits for further successful calls."""
        def wait_for_calls() -> None:
            def has_advanced() -> bool:
                now = self.ask(caller, "load_outcomes")
                return all(now.get(url, 0) > before.get(url, 0) + 5 for url in urls)

            before = self.ask(caller, "load_outcomes")
            self.wait_for(has_advanced, lambda: self.ask(caller, "load_outcomes"))

        self.ask(caller, "start_load", urls)
        try:
            wait_for_calls()
            yield wait_for_calls
            wait_for_calls()
        finally:
            outcomes = self.ask(caller, "stop_load")
        self.assertEqual({key: count for key, count in outcomes.items() if key not in urls}, {})
