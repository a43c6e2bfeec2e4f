"""What each certificate opens on the receiving node, and the rotation of the CA."""

import contextlib
import http.client
import json
import socket
import ssl
from pathlib import Path
from typing import Any, ClassVar

import peer
from checks import ALL_PORTS, PORTS, VAULT_ON_GATEWAY
from mesh_case import MeshCase

API_PORT, TUNNEL_PORT = 7979, 7980
FORGED = {"Synod-Caller": "bank/teller"}


class Certificates(MeshCase):
    """The test acts as the data plane of `s1`, with that node's keys, and calls the services on `w1`."""

    nodes: ClassVar[list[str]] = ["s1", "w1", "w2"]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.up(f"""
            mesh = true
            allow.ledger = ["guest POST /charges"]
            {cls.service("teller", 0, 'needs = ["vault"]')}
            {cls.service("guest", 0)}
            {cls.service("vault", 1, ALL_PORTS)}
            {cls.service("ledger", 1)}
            {cls.service("clerk", 2, 'needs = ["teller", "vault"]')}
        """)

    def keys(self, node: str) -> Any:
        return json.loads((self.machines.data_dir(node) / "cluster/mesh.json").read_text())

    def key_file(self, identity: str) -> Path:
        """Copies the current certificate and key of an identity on `s1`."""
        file = self.project / f"{identity.replace('/', '-')}.pem"
        file.write_text(self.keys("s1")["leaves"][identity]["pem"])
        return file

    def handshake(self, key: Path, node: str, port: int, service: str = "") -> ssl.SSLSocket:
        """With `service`, requests and verifies that service's certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_cert_chain(key)
        if service:
            context.load_verify_locations(cadata=self.cli("mesh", "ca", "status", "--bundle"))
        else:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        name = f"{service}.service.bank.{self.keys(node)['node_id']}.mesh.synod" if service else None
        with self.network_of("s1"):
            connection = socket.create_connection((self.address(node), port), peer.TIMEOUT)
        return self.enterContext(context.wrap_socket(connection, server_hostname=name))

    def open_tunnel(self, key: Path, service: str, target: str) -> ssl.SSLSocket | None:
        """Returns `None` if the node refuses the certificate or the target."""
        tunnel, line = self.handshake(key, "w1", TUNNEL_PORT, service), b""
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            tunnel.sendall(f"CONNECT {target}\n".encode())
            while (byte := tunnel.recv(1)) not in b"\n":
                line += byte
        return tunnel if line.startswith(b"200") else None

    def instance(self, service: str, port: int = 8000) -> str:
        found = next(it["id"] for it in self.json("ps")["instances"] if it["service"] == service)
        return f"instance bank/{service} {found} {port}"

    def container(self, port: int) -> str:
        """Claims to come from the address of `teller`."""
        vault, teller = (self.ask(f"bank/{name}", "describe")["address"] for name in ("vault", "teller"))
        return f"container bank {vault}:{port} {teller}"

    def request(self, stream: ssl.SSLSocket | None, method: str, path: str, headers: dict[str, str] | None = None) -> peer.Result:
        if stream is not None:
            connection = http.client.HTTPConnection("localhost")
            connection.sock = stream
            with contextlib.suppress(ConnectionError, ssl.SSLError):
                return peer.exchange(connection, path, method, headers)
        return {"outcome": "refused"}

    def test_certificate_decides_the_caller(self) -> None:
        for target in self.instance("vault"), self.container(8000):
            with self.subTest(target=target):
                tunnel = self.open_tunnel(self.key_file("bank/teller"), "vault", target)
                self.assertEqual(self.request(tunnel, "GET", "/", {"Synod-Caller": "bank/clerk"}).get("callers"), ["bank/teller"])
                with self.assert_shown("bank/guest", "bank/vault", "http"):
                    tunnel = self.open_tunnel(self.key_file("bank/guest"), "vault", target)
                    self.assertIn(self.request(tunnel, "GET", "/forbidden", FORGED)["outcome"], ["denied", "refused"])
        for target in self.instance("vault", 8002), self.container(8002), self.container(peer.UNDECLARED_PORT):
            with self.subTest(target=target):
                self.assertIsNotNone(self.open_tunnel(self.key_file("bank/teller"), "vault", target))
                self.assertIsNone(self.open_tunnel(self.key_file("bank/guest"), "vault", target))
        self.assertNotIn("/forbidden", self.ask("bank/vault", "describe")["received"])

    def test_receiver_checks_methods_and_paths(self) -> None:
        tunnel = self.open_tunnel(self.key_file("bank/guest"), "ledger", self.instance("ledger"))
        self.assertEqual(self.request(tunnel, "POST", "/charges", FORGED).get("callers"), ["bank/guest"])
        self.assertEqual(self.request(tunnel, "POST", "/refunds", FORGED)["outcome"], "denied")

    def test_tunnel_to_one_service_reaches_no_other(self) -> None:
        key = self.key_file("bank/guest")
        for target in self.instance("vault"), self.container(8000):
            self.assertIn(self.request(self.open_tunnel(key, "ledger", target), "POST", "/charges")["outcome"], ["denied", "refused"])
        tunnel = self.open_tunnel(key, "ledger", self.instance("ledger"))
        self.request(tunnel, "POST", "/charges", {"Host": "vault.bank.localhost"})
        self.assertNotIn("/charges", self.ask("bank/vault", "describe")["received"])

    def test_nodes_own_certificate_opens_no_meshed_service(self) -> None:
        key = self.machines.data_dir("s1") / "cluster/tunnel.pem"
        for target in self.instance("vault"), self.container(8000):
            self.assertIn(self.request(self.open_tunnel(key, "", target), "GET", "/", FORGED)["outcome"], ["denied", "refused"])
        for target in self.instance("vault", 8002), self.container(peer.UNDECLARED_PORT):
            self.assertIsNone(self.open_tunnel(key, "", target))

    def test_services_certificate_is_not_a_nodes(self) -> None:
        node_key, key = self.machines.data_dir("s1") / "cluster/node.pem", self.key_file("bank/teller")
        self.assertEqual(self.request(self.handshake(node_key, "s1", API_PORT), "GET", "/v1/nodes")["outcome"], "allowed")
        self.assertRegex(self.request(self.handshake(key, "s1", API_PORT), "GET", "/v1/nodes")["outcome"], "^(refused|401|403)")
        self.assertIsNone(self.open_tunnel(key, "", self.instance("vault")))

    def test_node_has_only_its_own_services_keys(self) -> None:
        for node, services in ("s1", {"teller", "guest"}), ("w1", {"vault", "ledger"}), ("w2", {"clerk"}):
            self.assertEqual({name for name in self.keys(node)["leaves"] if "." not in name}, {f"bank/{name}" for name in services})

    def test_rotation_under_load_fails_no_request(self) -> None:
        old_key, old_roots = self.key_file("bank/teller"), self.cli("mesh", "ca", "status", "--bundle")
        self.ask("bank/teller", "open_stream", "tcp://vault:8002")
        # Each `tcp:` call needs a new handshake between the nodes.
        urls = [f"{scheme}://vault:{number}/" for scheme, number in PORTS.values()]
        with self.load("bank/teller", [*urls, VAULT_ON_GATEWAY]), self.load("bank/clerk", ["tcp://teller:9000", urls[0]]):
            self.cli("mesh", "ca", "rotate")
        self.assertNotIn(old_roots.strip(), self.cli("mesh", "ca", "status", "--bundle"))
        self.assertTrue(self.ask("bank/teller", "is_flowing", "tcp://vault:8002"))
        self.assertIsNone(self.open_tunnel(old_key, "vault", self.instance("vault")))
        self.assertIsNotNone(self.open_tunnel(self.key_file("bank/teller"), "vault", self.instance("vault")))
