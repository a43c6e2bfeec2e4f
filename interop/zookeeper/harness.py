"""Starts Synod or ZooKeeper servers on loopback.

SYNOD_BINARY and INTEROP_CLIENTS locate the programs. `main.py` sets both from its arguments.
"""

import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Self

INTEROP = Path(__file__).resolve().parents[1]
SYNOD = Path(os.environ.get("SYNOD_BINARY", INTEROP.parent / "target/debug/synod")).resolve()
CLIENTS = Path(os.environ.get("INTEROP_CLIENTS", INTEROP.parent / "target/clients")).resolve()
sys.path += [str(INTEROP), str(CLIENTS / "python-kazoo")]

from cluster import free_ports  # type: ignore[import-not-found]

CLASS_PATH = f"{CLIENTS}/zookeeper/classes:{CLIENTS}/zookeeper/lib/*"
# These flags shorten the start. A benchmark should not use them.
JVM_FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
# On a busy machine, a JVM can take a minute to start.
TIMEOUT = 120

Command = Sequence[str | Path]


def wait_for(read: Callable[[], object], expected: object) -> None:
    """Calls `read` until it returns `expected`."""
    deadline = time.monotonic() + TIMEOUT
    while (actual := read()) != expected:
        assert time.monotonic() < deadline, f"got {actual!r}, expected {expected!r}"
        time.sleep(0.05)


def four_letter_word(address: str, word: str) -> str:
    """Returns the response, which is empty if the server is down."""
    host, port = address.rsplit(":", 1)
    try:
        with socket.create_connection((host, int(port)), timeout=5) as connection:
            connection.sendall(word.encode())
            return b"".join(iter(lambda: connection.recv(65536), b"")).decode()
    except OSError:
        return ""


def is_isolated() -> bool:
    return [name for _, name in socket.if_nameindex()] == ["lo"]


def isolated(command: Command) -> Command:
    """Wraps `command` in namespaces that have only loopback. When it exits, the kernel kills what it started."""
    user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    unshare = ["unshare", *user, "--net", "--pid", "--kill-child", "--mount-proc"]
    # The shell remains process 1, and reaps orphans.
    return [*unshare, "bash", "-c", 'ip link set lo up && "$@"; exit $?', "bash", *command]


class Ensemble:
    """Servers in a temporary directory. `with` starts them and waits until they are ready, and later kills them."""

    def __init__(self, members: int) -> None:
        ports = free_ports(3 * members)
        self.ports: list[list[int]] = [ports[3 * i : 3 * i + 3] for i in range(members)]
        self.addresses = [f"127.0.0.1:{ports[0]}" for ports in self.ports]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._temporary = tempfile.TemporaryDirectory(prefix="interop-zookeeper-")
        self.directory = Path(self._temporary.name)

    def __enter__(self) -> Self:
        try:
            for i in range(len(self.addresses)):
                self.start(i)
            self.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for i in list(self.processes):
            self.kill(i)
        self._temporary.cleanup()

    @property
    def connect_string(self) -> str:
        return ",".join(self.addresses)

    def start(self, i: int) -> None:
        """Starts member `i` with the data that it has. Does not wait, since it may need other members."""
        with open(self.directory / f"{i}.log", "ab") as log:
            self.processes[i] = subprocess.Popen(self._command(i), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, i: int) -> None:
        process = self.processes.pop(i)
        process.kill()
        process.wait()

    def wait_until_ready(self) -> None:
        """Waits until every started member serves writes."""
        wait_for(lambda: [i for i in self.processes if not self._is_ready(i)], [])

    def leader(self) -> int:
        """Waits until a cluster of several members has one leader, and returns its index."""
        leaders: list[int] = []

        def count() -> int:
            leaders[:] = [i for i in self.processes if "Mode: leader" in four_letter_word(self.addresses[i], "srvr")]
            return len(leaders)

        wait_for(count, 1)
        return leaders[0]

    def log(self, i: int) -> str:
        return (self.directory / f"{i}.log").read_text(errors="replace")

    def _is_ready(self, i: int) -> bool:
        assert self.processes[i].poll() is None, f"member {i} exited:\n{self.log(i)[-2000:]}"
        return four_letter_word(self.addresses[i], "isro").strip() == "rw"

    def _command(self, i: int) -> Command:
        raise NotImplementedError


class RealZooKeeper(Ensemble):
    """Apache ZooKeeper. `properties` go to `zoo.cfg`, where an unknown key sets the system property `zookeeper.KEY`."""

    def __init__(
        self, members: int = 1, properties: Mapping[str, object] | None = None, jvm_flags: Sequence[str] = JVM_FLAGS
    ) -> None:
        assert is_isolated(), "ZooKeeper runs only in a network namespace without a route out: see `isolated`"
        super().__init__(members)
        self.properties = properties or {}
        self.jvm_flags = jvm_flags

    def _command(self, i: int) -> Command:
        data = self.directory / f"data-{i}"
        data.mkdir(exist_ok=True)
        (data / "myid").write_text(str(i + 1))
        servers = {f"server.{n + 1}": f"127.0.0.1:{ports[1]}:{ports[2]}" for n, ports in enumerate(self.ports)}
        properties = {
            "dataDir": data,
            "clientPortAddress": "127.0.0.1",
            "clientPort": self.ports[i][0],
            "tickTime": 2000,
            "initLimit": 10,
            "syncLimit": 5,
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
            "extendedTypesEnabled": "true",
            "4lw.commands.whitelist": "*",
            **(servers if len(servers) > 1 else {}),
            **self.properties,
        }
        config = self.directory / f"{i}.cfg"
        config.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        flags = [*self.jvm_flags, "-Dznode.container.checkIntervalMs=1000", f"-Djava.io.tmpdir={self.directory}"]
        return ["java", *flags, "-cp", CLASS_PATH, "org.apache.zookeeper.server.quorum.QuorumPeerMain", config]


class SynodCluster(Ensemble):
    """`flags` go to `synod server`. `addresses` serve plain text, even with a certificate among the flags."""

    def __init__(self, members: int = 1, flags: Sequence[str] = ()) -> None:
        super().__init__(members)
        self.flags = flags
        self.client_addresses = [f"127.0.0.1:{ports[2]}" for ports in self.ports]

    def _command(self, i: int) -> Command:
        members = ",".join(f"n{n}=http://127.0.0.1:{ports[1]}" for n, ports in enumerate(self.ports))
        flags = [
            f"--name=n{i}",
            f"--initial-cluster={members}",
            f"--listen-zookeeper=tcp://{self.addresses[i]}",
            f"--listen-peer=127.0.0.1:{self.ports[i][1]}",
            f"--listen-client={self.client_addresses[i]}",
        ]
        return [SYNOD, f"--data-dir={self.directory}/data-{i}", "server", *flags, *self.flags]


def ensemble(members: int = 1) -> Ensemble:
    """Returns Synod, or ZooKeeper if ZOOKEEPER_PEER=1, which tests the tests."""
    return RealZooKeeper(members) if against_zookeeper() else SynodCluster(members)


def against_zookeeper() -> bool:
    return os.environ.get("ZOOKEEPER_PEER") == "1"
