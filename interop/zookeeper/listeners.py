"""The daemon's listener for ZooKeeper's protocol, and the metrics of the daemon and of `synod server`."""

import json
import os
import shlex
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any
from unittest import TestCase, skipIf
from urllib.request import Request, urlopen

from clients import kazoo_client
from harness import (
    SYNOD,
    TIMEOUT,
    SynodCluster,
    against_zookeeper,
    four_letter_word,
    wait_for,
)
from kazoo import exceptions, security  # type: ignore[import-not-found]
from kazoo_tls import issue

# isort: split
# Importing `harness` has put this module's directory on the path.
from cluster import free_ports  # type: ignore[import-not-found]

SUPER_DIGEST = "super:" + security.make_digest_acl_credential("super", "secret").split(":")[1]
IDLE_APP = 'app = "idle"\n\n[service.sleeper]\nrun = "sleep 600"\n'


def free_address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


def metrics(address: str, headers: dict[str, str]) -> dict[str, int]:
    """Returns the `synod_zookeeper_*` samples, without that prefix."""
    with urlopen(Request(f"http://{address}/metrics", headers=headers), timeout=TIMEOUT) as response:
        samples = [line.split() for line in response.read().decode().splitlines()]
    prefix = "synod_zookeeper_"
    return {sample[0].removeprefix(prefix): int(sample[1]) for sample in samples if sample[0].startswith(prefix)}


class Daemon:
    """A data directory, and a project with one app."""

    def __init__(self, test: TestCase, manifest: str = IDLE_APP) -> None:
        self.project = Path(test.enterContext(tempfile.TemporaryDirectory()))
        self.data = Path(test.enterContext(tempfile.TemporaryDirectory()))
        (self.project / "app.toml").write_text(manifest)
        test.addCleanup(self.run, "daemon stop")
        test.addCleanup(self.run, "down")

    def run(self, command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Runs `synod COMMAND`. The names of `variables` get the prefix `SYNOD_`."""
        variables = {"DATA_DIR": str(self.data), "GATEWAY_PORT": "0", **variables}
        return subprocess.run(
            [SYNOD, *shlex.split(command)],
            check=False,
            cwd=self.project,
            env={**os.environ, **{f"SYNOD_{name}": value for name, value in variables.items()}},
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )

    def ok(self, command: str, **variables: str) -> str:
        done = self.run(command, **variables)
        assert done.returncode == 0, f"synod {command}: {done.stdout}{done.stderr}"
        return done.stdout

    def health(self) -> Any:
        return json.loads(self.ok("daemon status --output json"))["health"]

    def enter_cluster(self, command: str, name: str) -> None:
        node, tunnel, peer = free_ports(3)
        ports = f"--node-port {node} --tunnel-port {tunnel} --peer-port {peer}"
        self.ok(f"{command} --name {name} --advertise 127.0.0.1 {ports}")


@skipIf(against_zookeeper(), "ZooKeeper has no daemon")
class Listeners(TestCase):
    def setUp(self) -> None:
        self.daemon, self.address = Daemon(self), free_address()

    def connect(self, address: str | None = None, **options: Any) -> Any:
        return self.enterContext(kazoo_client(address or self.address, 40, **options))

    def check_session_survives_restart(self) -> None:
        client = self.connect()
        session = client.client_id
        states: list[str] = []
        client.add_listener(states.append)
        client.create("/owner", ephemeral=True)
        self.daemon.ok("daemon restart")
        wait_for(lambda: states[-1:], ["CONNECTED"])
        self.assertEqual((client.client_id, client.exists("/owner").ephemeralOwner), (session, session[0]))
        client.stop()
        self.assertIsNone(self.connect().exists("/owner"))

    def check_refusal(self, daemon: Daemon, expected: str, **variables: str) -> None:
        pid = daemon.health()["pid"]
        done = daemon.run("daemon restart", **variables)
        self.assertIn(expected, " ".join(done.stderr.split()))
        self.assertNotEqual(done.returncode, 0)
        self.assertEqual(daemon.health()["pid"], pid)

    def check_metrics(self, address: str, headers: dict[str, str]) -> None:
        client = self.connect()
        before = metrics(address, headers)
        client.create("/config", b"x" * 1000)
        client.create("/owner", ephemeral=True)
        client.get("/config", watch=lambda _: None)
        after = metrics(address, headers)
        added = {name: after[name] - before[name] for name in after}
        self.assertEqual([added[name] for name in ("nodes", "ephemerals", "watches")], [2, 1, 1])
        self.assertEqual((after["sessions"], after["outstanding_requests"]), (1, 0))
        self.assertGreaterEqual(added["requests_total"], 3)
        self.assertGreater(added["data_bytes"], 1000)

    def test_session_survives_a_restart(self) -> None:
        self.daemon.ok("daemon start", LISTEN_ZOOKEEPER=self.address)
        self.check_session_survives_restart()

    def test_session_survives_a_restart_with_three_members(self) -> None:
        self.daemon.ok("up -d --members 3", LISTEN_ZOOKEEPER=self.address)
        self.check_session_survives_restart()

    def test_servers_share_the_tree_and_workers_refuse(self) -> None:
        self.daemon.ok("daemon start", LISTEN_ZOOKEEPER=self.address)
        with kazoo_client(self.address) as client:
            client.create("/config", b"alone")
        self.daemon.enter_cluster("cluster init", "s1")
        server, worker, addresses = Daemon(self), Daemon(self), [free_address(), free_address()]
        server.ok("daemon start", LISTEN_ZOOKEEPER=addresses[0])
        server.enter_cluster(f"join {self.daemon.ok('cluster token --server')}", "s2")
        # A remembered listener does not keep the machine from becoming a worker.
        worker.ok("daemon start", LISTEN_ZOOKEEPER=addresses[1])
        worker.enter_cluster(f"join {self.daemon.ok('cluster token')}", "w1")
        self.assertNotIn("zookeeper_listen", worker.health())
        self.check_refusal(worker, "point its clients at the servers", LISTEN_ZOOKEEPER=addresses[1])

        reader, events = self.connect(addresses[0]), list[Any]()
        self.assertEqual(reader.get("/config", watch=events.append)[0], b"alone")
        self.connect().set("/config", b"shared")
        wait_for(lambda: [event.path for event in events], ["/config"])
        self.assertEqual(reader.get("/config")[0], b"shared")
        self.check_session_survives_restart()

    def test_listener_keeps_an_idle_daemon_until_it_is_turned_off(self) -> None:
        self.daemon.ok("up -d", LISTEN_ZOOKEEPER=self.address)
        self.daemon.ok("down")
        self.assertIn(f"zookeeper  {self.address}", self.daemon.ok("daemon status"))
        self.assertEqual(four_letter_word(self.address, "ruok"), "imok")
        self.daemon.ok("daemon restart", LISTEN_ZOOKEEPER="")
        self.daemon.ok("daemon restart")
        self.assertEqual(four_letter_word(self.address, "ruok"), "")

    def test_daemon_of_synod_test_does_not_inherit_the_listener(self) -> None:
        output = self.daemon.ok(f"test -- sh -c 'env && {SYNOD} daemon status'", LISTEN_ZOOKEEPER=self.address)
        self.assertIn("gateway", output)
        self.assertNotIn(self.address, output)

    def test_meshed_service_reaches_the_listener_from_its_network_namespace(self) -> None:
        manifest = IDLE_APP.replace('"sleep 600"', f'"{sys.executable} client.py"').replace("\n\n", "\nmesh = true\n\n")
        daemon = Daemon(self, manifest)
        (daemon.project / "client.py").write_text(
            "import os, signal\nfrom kazoo.client import KazooClient\n"
            f"client = KazooClient('{self.address}')\nclient.start({TIMEOUT})\n"
            "client.create('/service', os.readlink('/proc/self/ns/net').encode())\nsignal.pause()\n"
        )
        daemon.ok("up -d", LISTEN_ZOOKEEPER=self.address)
        client = self.connect()
        wait_for(lambda: client.exists("/service") is None, False)
        self.assertNotEqual(client.get("/service")[0].decode(), os.readlink("/proc/self/ns/net"))
        self.assertIn("127.212.0.1:", four_letter_word(self.address, "cons"))

    def test_superuser_and_quota_are_remembered_in_a_private_file(self) -> None:
        settings = {"ZOOKEEPER_SUPER_DIGEST": SUPER_DIGEST, "ZOOKEEPER_QUOTA": "256KiB", "ZOOKEEPER_MAX_CONNECTIONS": "7"}
        self.daemon.ok("daemon start", LISTEN_ZOOKEEPER=self.address, **settings)
        self.daemon.ok("daemon restart")
        self.assertEqual((self.daemon.data / "zookeeper.json").stat().st_mode & 0o777, 0o600)
        client = self.connect()
        self.assertIn("maxClientCnxns=7\n", client.command(b"conf"))
        client.create("/private", b"data", acl=[security.make_digest_acl("alice", "password", all=True)])
        self.assertRaises(exceptions.NoAuthError, client.get, "/private")
        client.add_auth("digest", "super:secret")
        self.assertEqual(client.get("/private")[0], b"data")

        def is_full() -> bool:
            try:
                client.create("/large", b"x" * 300_000, sequence=True)
            except exceptions.QuotaExceededError:
                return True
            return False

        wait_for(is_full, True)
        # The default quota would hold thousands.
        self.assertLess(len(client.get_children("/")), 100)

    def test_tls_clients_get_their_identity_beside_a_plain_listener(self) -> None:
        leaf = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        issue("ca")
        for name in ["server", "alice"]:
            issue(name, *leaf, "-addext", "subjectAltName=IP:127.0.0.1")
        plain = free_address()
        tls = {"ZOOKEEPER_CERT": os.path.abspath("server.pem"), "ZOOKEEPER_KEY": os.path.abspath("server.key")}
        ca = {"ZOOKEEPER_CLIENT_CA": os.path.abspath("ca.pem")}
        self.daemon.ok("daemon start", LISTEN_ZOOKEEPER=f"{self.address},tcp://{plain}", **tls, **ca)
        alice = self.connect(use_ssl=True, ca="ca.pem", certfile="alice.pem", keyfile="alice.key")
        alice.create("/a", acl=security.CREATOR_ALL_ACL)
        self.assertEqual(alice.get_acls("/a")[0], [security.make_acl("x509", "CN=alice,O=shop", all=True)])
        self.assertRaises(exceptions.NoAuthError, self.connect(plain).get, "/a")

        exposed = "without a certificate"
        self.check_refusal(self.daemon, exposed, LISTEN_ZOOKEEPER="tcp://192.0.2.1:2181")
        self.check_refusal(self.daemon, exposed, LISTEN_ZOOKEEPER="192.0.2.1:2181", ZOOKEEPER_CLIENT_CA="")
        self.check_refusal(self.daemon, "cannot read", ZOOKEEPER_CLIENT_CA=os.path.abspath("missing.pem"))

    def test_bad_settings_leave_the_daemon_running(self) -> None:
        self.daemon.ok("daemon start", LISTEN_ZOOKEEPER=self.address)
        taken = self.enterContext(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        free = free_address()
        for expected, variables in [
            ("without a certificate", {"LISTEN_ZOOKEEPER": "192.0.2.1:2181"}),
            ("an IP address and a fixed port", {"LISTEN_ZOOKEEPER": "2181"}),
            ("an IP address and a fixed port", {"LISTEN_ZOOKEEPER": "127.0.0.1:0"}),
            ("change SYNOD_LISTEN_ZOOKEEPER", {"LISTEN_ZOOKEEPER": f"127.0.0.1:{taken}"}),
            ("change SYNOD_LISTEN_ZOOKEEPER", {"LISTEN_ZOOKEEPER": f"{free},{free}"}),
            ("change SYNOD_LISTEN_CONSUL", {"LISTEN_ZOOKEEPER": free, "LISTEN_CONSUL": free}),
            ("write USER:DIGEST", {"ZOOKEEPER_SUPER_DIGEST": "super:secret"}),
            ("write a number", {"ZOOKEEPER_MAX_CONNECTIONS": "many"}),
            ("write a size", {"ZOOKEEPER_QUOTA": "much"}),
            ("absolute path", {"ZOOKEEPER_CERT": "server.pem"}),
            ("both or neither", {"ZOOKEEPER_KEY": os.path.abspath("server.key")}),
            ("SYNOD_ZOOKEEPER_KEY too", {"ZOOKEEPER_CLIENT_CA": os.path.abspath("ca.pem")}),
        ]:
            with self.subTest(variables):
                self.check_refusal(self.daemon, expected, **variables)

    def test_etcd_store_is_refused(self) -> None:
        store = self.enterContext(SynodCluster())
        self.daemon.ok(f"up -d --store etcd://{store.client_addresses[0]}")
        self.check_refusal(self.daemon, "an etcd:// store", LISTEN_ZOOKEEPER=self.address)
        self.daemon.ok("down")

    def test_daemon_has_metrics(self) -> None:
        self.daemon.ok("daemon start", LISTEN_ZOOKEEPER=self.address, API_PORT="0")
        token = (self.daemon.data / "api.token").read_text().strip()
        self.check_metrics(f"127.0.0.1:{self.daemon.health()['api_port']}", {"Authorization": f"Bearer {token}"})

    def test_server_has_metrics(self) -> None:
        server = self.enterContext(SynodCluster())
        self.address = server.addresses[0]
        self.check_metrics(server.client_addresses[0], {})
