"""The checks that must hold both on one machine and on three nodes."""

import ctypes
import os
import re
import signal
import socketserver
import struct

import peer
from mesh_case import GATEWAY_PORT, MeshCase

ALL_PORTS = 'ports.rpc = { port = 8001, proto = "grpc" }\nports.sql = { port = 8002, proto = "tcp" }'
# The scheme and the number of each port of such a service.
PORTS = {"http": ("http", 8000), "rpc": ("h2", 8001), "sql": ("tcp", 8002), "9000": ("tcp", peer.UNDECLARED_PORT)}
PUBLISHED_PORT = 7100
VAULT_ON_GATEWAY = f"http://vault.bank.localhost:{GATEWAY_PORT}/"
LEDGER = """["route.ledger :http", "teller :http POST /charges", "teller :http GET /public/**", "teller :rpc POST /bank.Ledger/Read",
    "saga.pay POST /step", "subscription.audit POST /event", "partner/client :http", "node.* :http GET /status"]"""


def landlock_abi() -> int:
    return int(ctypes.CDLL(None).syscall(444, None, 0, 1))


class Resolver(socketserver.DatagramRequestHandler):
    """Resolves `wiki.test` and `other.test` to this machine."""

    def handle(self) -> None:
        query = self.rfile.read()
        is_known = re.search(rb"(\x04wiki|\x05other)\x04test\0\0\x01\0\x01$", query) is not None
        address = bytes(map(int, self.socket.getsockname()[0].split(".")))
        header = query[:2] + struct.pack("!5H", 0x8180, 1, is_known, 0, 0)
        self.wfile.write(header + query[12:] + b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" * is_known + address * is_known)


class Checks(MeshCase):
    """In the app `bank`, `teller` needs `vault`. `guest` runs beside `teller`, and `neighbour` beside `vault`."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        outside = cls.address("outside")
        cls.serve("outside", (outside, 53), Resolver, socketserver.UDPServer)
        for port in 7001, 7002, 7003:
            cls.serve("outside", (outside, port))
            cls.serve(cls.node(0), ("", port))
        cls.up(cls.bank())
        cls.up("mesh = true\n" + "".join(cls.service(name, 1, app="partner") for name in ["client", "teller"]), "partner")

    @classmethod
    def bank(cls, mesh: str = "true", allow: str = f"ledger = {LEDGER}") -> str:
        teller = f'needs = ["vault"]\negress = ["{cls.address("outside")}:7001", "wiki.test:7002", "localhost:7001"]'
        published = f'ports.sql = {{ port = 8002, proto = "tcp", publish = "0.0.0.0:{PUBLISHED_PORT}" }}'
        return f"""
            mesh = {mesh}
            saga.pay.steps = [{{ name = "step", call = "ledger:/step" }}]
            subscription.audit = {{ on = ["paid"], to = "ledger:/event" }}
            [allow]
            {allow}
            {cls.service("teller", 0, teller)}
            {cls.service("guest", 0)}
            {cls.service("vault", 1, ALL_PORTS)}
            {cls.service("neighbour", 1, published)}
            {cls.service("ledger", 2, ALL_PORTS)}
        """

    def restore_bank(self) -> None:
        self.up(self.bank())
        self.wait_for_outcome("bank/guest", "http://vault:8000/", "denied", "refused")
        self.wait_for_outcome("bank/teller", "http://ledger:8000/public", "allowed")
        self.wait_for_outcome("bank/teller", "tcp://ledger:8002", "refused")

    def check_ports(self, host: str, stranger: str = "bank/guest") -> None:
        """Only the service's name responds with 403. An instance's own address refuses a caller without a rule."""
        for port, (scheme, number) in PORTS.items():
            url = f"{scheme}://{host}:{number}/"
            with self.subTest(url=url, caller=stranger):
                self.assert_allowed("bank/teller", url, seen_as="" if scheme == "tcp" else "bank/teller")
                with self.assert_shown(stranger, "bank/vault", port):
                    self.assert_blocked(stranger, url, outcomes=("denied",) if host == "vault" and scheme != "tcp" else ("refused",))

    def test_call_by_name(self) -> None:
        self.check_ports("vault")
        self.check_ports("vault", "bank/neighbour")

    def test_call_by_the_instances_own_address(self) -> None:
        address = self.ask("bank/vault", "describe")["address"]
        self.check_ports(address)
        self.check_ports("0.vault", "bank/neighbour")
        for scheme, number in PORTS.values():
            self.assert_blocked("partner/teller", f"{scheme}://{address}:{number}/")

    def test_call_by_url_and_by_gateway(self) -> None:
        for url in "$VAULT_URL/", VAULT_ON_GATEWAY:
            with self.subTest(url=url):
                self.assert_allowed("bank/teller", url, seen_as="bank/teller")
                with self.assert_shown("bank/guest", "bank/vault", "http"):
                    self.assert_blocked("bank/guest", f"{url}forbidden", outcomes=("denied",))
        self.assertNotIn("/forbidden", self.ask("bank/vault", "describe")["received"])

    def test_call_through_a_route(self) -> None:
        with self.assert_shown("bank/guest", "bank/route.vault", ""):
            self.assert_blocked("bank/guest", f"http://control-vault.bank.localhost:{GATEWAY_PORT}/", outcomes=("denied",))

    def test_call_by_a_nodes_address(self) -> None:
        for address in map(self.address, self.nodes):
            with self.subTest(address=address):
                # The published port admits every process of a node, but not a meshed service that poses as one.
                self.assert_allowed("outside", f"tcp://{address}:{PUBLISHED_PORT}")
                with self.assert_shown("bank/guest", address, str(PUBLISHED_PORT)):
                    self.assert_blocked("bank/guest", f"tcp://{address}:{PUBLISHED_PORT}")
        for host in "127.0.0.1", "0.0.0.0", "10.212.0.1":
            self.assert_blocked("bank/guest", f"tcp://{host}:{PUBLISHED_PORT}")

    def test_call_by_a_unix_socket_of_the_host(self) -> None:
        node = self.node(0)
        for path in "/run/test.sock", "/var/lib/test.sock", "/etc/test.sock", "@test":
            with self.subTest(path=path):
                if path.startswith(("/var", "/etc")) and landlock_abi() < 9:
                    self.skipTest("this kernel cannot close the sockets that a sandbox sees")
                address = "\0test" if path == "@test" else f"{self.machines.folder}/{node}{path}"
                self.serve(node, address, peer.Ticks, socketserver.UnixStreamServer)
                if path != "@test":
                    os.chmod(address, 0o777)
                script = f"import peer; print(peer.call('unix:{path}'))"
                self.assertIn("allowed", self.machines.must(node, f'PYTHONPATH={self.project}/dist python3 -Bc "{script}"'))
                self.assert_blocked("bank/guest", f"unix:{path}")

    def test_forged_header(self) -> None:
        address = self.ask("bank/vault", "describe")["address"]
        urls = ["http://vault:8000/", "h2://vault:8001/", f"http://{address}:8000/", f"h2://{address}:8001/", "$VAULT_URL/", VAULT_ON_GATEWAY]
        for url in urls:
            for name in "Synod-Caller", "synod_caller":
                with self.subTest(url=url, name=name):
                    self.assert_allowed("bank/teller", url, "GET", {name: "bank/ledger"}, seen_as="bank/teller")
                    self.assert_blocked("bank/guest", url, "GET", {name: "bank/teller"})
        self.assert_allowed("bank/teller", urls[0], "GET", {"Connection": "synod-caller"}, seen_as="bank/teller")
        forged = {"Synod-Caller": "bank/teller", "Synod_Caller": "bank/teller"}
        with self.assert_shown("bank/guest", "bank/vault", "http"):
            self.assert_blocked("bank/guest", urls[0], "GET", forged)
        for node in self.nodes:
            self.assert_blocked(node, VAULT_ON_GATEWAY, "GET", forged)
            self.assert_allowed(node, f"http://control-vault.bank.localhost:{GATEWAY_PORT}/", "GET", forged, seen_as="bank/route.vault")

    def test_process_outside_the_mesh(self) -> None:
        for node in self.nodes:
            with self.subTest(node=node):
                with self.assert_shown(node, "bank/vault", "http"):
                    self.assert_blocked(node, VAULT_ON_GATEWAY, outcomes=("denied",))
                ledger = f"http://ledger.bank.localhost:{GATEWAY_PORT}"
                self.assert_allowed(node, f"{ledger}/status", seen_as=self.node_identity(node))
                self.assert_blocked(node, f"{ledger}/charges", "POST")
        addresses = next(it["addresses"] for it in self.json("ps")["instances"] if it["service"] == "vault")
        for port, address in addresses.items():
            url = f"{PORTS[port][0]}://{address.partition('//')[2]}/"
            with self.subTest(url=url), self.assert_shown(self.node(0), "bank/vault", port):
                self.assert_allowed("bank/teller", url)
                self.assert_blocked(self.node(0), url)
        for scheme, number in PORTS.values():
            self.assert_blocked(self.node(1), f"{scheme}://127.0.0.1:{number}/")
            self.assert_blocked("outside", f"{scheme}://{self.address(self.node(1))}:{number}/")

    def test_why_names_the_rule(self) -> None:
        for caller, service, rule in ("guest", "vault", "the derived rule of vault is"), ("teller", "ledger", "[allow] has ledger ="):
            with self.subTest(service=service):
                self.assert_blocked(f"bank/{caller}", f"http://{service}:8000/")
                self.wait_for_why(f"bank/{service}", rule)
        self.wait_for_why(VAULT_ON_GATEWAY, "the derived rule of vault is")

    def wait_for_why(self, subject: str, text: str) -> None:
        def why() -> str:
            return " ".join(self.cli("why", subject, check=False).split())

        self.wait_for(lambda: text in why(), why)

    def test_sagas_and_subscriptions_have_identities(self) -> None:
        self.cli("saga", "start", "pay", "--app", "bank")
        self.cli("event", "publish", "paid", "--app", "bank")
        self.wait_for(lambda: "/event" in self.ask("bank/ledger", "describe")["received"])
        received = self.ask("bank/ledger", "describe")["received"]
        self.assertEqual([received["/step"], received["/event"]], [["bank/saga.pay"], ["bank/subscription.audit"]])

    def test_call_from_another_app(self) -> None:
        ledger = f"http://ledger.bank.localhost:{GATEWAY_PORT}/public"
        self.assert_allowed("partner/client", ledger, seen_as="partner/client")
        # The rules for `teller` mean the service of that name in `bank`.
        for url, target in (ledger, "bank/ledger"), (VAULT_ON_GATEWAY, "bank/vault"):
            with self.assert_shown("partner/teller", target, "http"):
                self.assert_blocked("partner/teller", url, outcomes=("denied",))

    def test_methods_and_paths(self) -> None:
        expected = {"POST /charges": "allowed", "GET /charges": "denied", "POST /refunds": "denied", "GET /public/a/b": "allowed",
                    "GET /public/../charges": "denied", "GET /public/%2e%2e/secret": "denied", "GET /public": "allowed"}
        address = self.ask("bank/ledger", "describe")["address"]
        for host in "ledger", address:
            with self.subTest(host=host), self.assert_shown("bank/teller", "bank/ledger", "http"):
                outcomes = self.ask("bank/teller", "call_in_turn", f"http://{host}:8000", list(expected))
                self.assertEqual(dict(zip(expected, outcomes, strict=True)), expected)
            with self.subTest(host=host), self.assert_shown("bank/teller", "bank/ledger", "rpc"):
                grpc = {"Content-Type": "application/grpc"}
                self.assert_allowed("bank/teller", f"h2://{host}:8001/bank.Ledger/Read", "POST", grpc, seen_as="bank/teller")
                self.assert_blocked("bank/teller", f"h2://{host}:8001/bank.Ledger/Write", "POST", grpc, outcomes=("denied",))
                self.assert_blocked("bank/teller", f"h2://{host}:8001/charges", "POST", outcomes=("denied",))
            self.assert_blocked("bank/teller", f"tcp://{host}:8002")
        self.assertNotIn("/refunds", self.ask("bank/ledger", "describe")["received"])
        self.assertIn("POST /refunds", [edge["request"] for edge in self.edges()])

    def test_calls_between_nodes_are_shown_as_encrypted(self) -> None:
        for port, (scheme, number) in PORTS.items():
            with self.assert_shown("bank/teller", "bank/vault", port, "allowed"):
                self.assert_allowed("bank/teller", f"{scheme}://vault:{number}/")
        for edge in self.edges():
            if (edge["caller"], edge["target"], edge["verdict"]) == ("bank/teller", "bank/vault", "allowed"):
                self.assertEqual(edge["encrypted"], edge["count"] if len(self.nodes) > 1 else 0, edge)

    def test_egress(self) -> None:
        outside = self.address("outside")
        for host, port in (outside, 7001), ("wiki.test", 7002), ("127.0.0.1", 7001):
            self.assert_allowed("bank/teller", f"http://{host}:{port}/")
        for host, port, shown in ("wiki.test", 7003, "wiki.test"), ("other.test", 7003, "other.test"), ("127.0.0.1", 7002, "localhost"):
            with self.subTest(host=host), self.assert_shown("bank/teller", shown, str(port)):
                self.assert_blocked("bank/teller", f"http://{host}:{port}/")
        self.assert_blocked("bank/teller", f"http://{self.address(self.node(0))}:7001/")
        # Without `egress`, only the node itself is closed.
        self.assert_allowed("bank/guest", f"http://{outside}:7003/")
        for host in "127.0.0.1", "127.0.0.2", "0.0.0.0", "10.212.0.1", self.address(self.node(0)):
            self.assert_blocked("bank/guest", f"http://{host}:7001/")

    def test_changed_rule_ends_open_connections(self) -> None:
        self.addCleanup(self.restore_bank)
        self.up(self.bank(allow='vault = ["route.vault", "teller", "guest", "neighbour"]'))
        urls = ["tcp://vault:8002", "tcp://vault:9000", "http://vault:8000", "ws://vault:8000"]
        for caller in "bank/teller", "bank/guest", "bank/neighbour":
            self.wait_for_outcome(caller, "http://vault:8000/", "allowed")
            for url in urls:
                self.ask(caller, "open_stream", url)
                self.assertTrue(self.ask(caller, "is_flowing", url), (caller, url))
        self.up(self.bank(allow='vault = ["route.vault", "teller", "neighbour GET /other"]'))
        for url in urls:
            for caller in "bank/guest", "bank/neighbour":
                self.wait_until_ended(caller, url)
        for url in urls:
            self.assertTrue(self.ask("bank/teller", "is_flowing", url), url)

    def wait_until_ended(self, caller: str, url: str) -> None:
        self.wait_for(lambda: not self.ask(caller, "is_flowing", url), lambda: f"{url} of {caller} is still open")

    def test_audit_and_suggest(self) -> None:
        self.addCleanup(self.restore_bank)
        calls = [("bank/guest", "http://vault:8000/", "bank/vault", "http"), ("bank/guest", "tcp://ledger:9000", "bank/ledger", "9000"),
                 ("bank/teller", "http://ledger:8000/balance", "bank/ledger", "http"),
                 ("partner/client", VAULT_ON_GATEWAY, "bank/vault", "http")]
        self.up(self.bank(mesh='"audit"'))
        for caller, url, target, port in calls:
            with self.assert_shown(caller, target, port, "would-deny"):
                self.wait_for_outcome(caller, url, "allowed")
        suggestion = self.cli("--quiet", "mesh", "suggest", "bank")
        self.assertIn("[allow]", suggestion)
        self.up(self.bank(allow=suggestion.partition("[allow]")[2].partition("\n[")[0]))
        self.wait_for_outcome("partner/client", f"http://guest.bank.localhost:{GATEWAY_PORT}/", "denied")
        for caller, url, *_ in calls:
            self.assert_allowed(caller, url)
        self.assert_allowed("bank/teller", "http://vault:8000/")
        self.assert_allowed("bank/teller", "http://ledger:8000/charges", "POST")

    def test_rolling_update_fails_no_request(self) -> None:
        def partner(version: int) -> str:
            server = self.service("teller", 2, f"instances = 2\nenv.VERSION = {version}", "partner")
            return "mesh = true\nallow.teller = ['route.teller', 'bank/guest']\n" + self.service("client", 1, app="partner") + server

        url = f"http://teller.partner.localhost:{GATEWAY_PORT}/"
        self.up(partner(1), "partner")
        self.wait_for_outcome("bank/guest", url, "allowed")
        with self.load("bank/guest", [url]):
            self.up(partner(2), "partner")
        self.assertEqual(self.ask("partner/teller", "describe")["env"]["VERSION"], "2")
        self.assert_blocked("bank/teller", url)

    def test_release_keeps_the_derived_rules_of_old_instances_and_requests(self) -> None:
        def manifest(client: str, to: str) -> str:
            services = self.service("client", 1, client, "roll") + self.service("server", 2, app="roll")
            return f'mesh = true\nroute.site = {{ host = "site.localhost", to = "{to}" }}\n{services}'

        site = f"http://site.localhost:{GATEWAY_PORT}"
        self.up(manifest('needs = ["server"]', "server"), "roll")
        self.addCleanup(self.cli, "down", "roll")
        self.wait_for_outcome("roll/client", "http://server:8000/", "allowed")
        self.wait_for_outcome(self.nodes[0], site, "allowed")
        self.ask(self.nodes[0], "open_stream", site)
        with self.assertRaises(AssertionError):
            self.up(manifest("", "client").replace("python3 peer.py", "false", 1), "roll")
        self.assert_allowed("roll/client", "http://server:8000/")
        self.up(manifest("", "client"), "roll")
        self.wait_for_outcome("roll/client", "http://server:8000/", "denied")
        self.assertTrue(self.ask(self.nodes[0], "is_flowing", site))

    def test_restarted_daemon_keeps_calls_and_rules(self) -> None:
        self.ask("bank/teller", "open_stream", "tcp://vault:8002")
        with self.load("bank/teller", ["http://vault:8000/", "$VAULT_URL/", "tcp://vault:8002"]) as wait_for_calls:
            for node in self.nodes[:2]:
                self.cli("daemon", "restart", on=node)
                self.assert_blocked("bank/guest", "http://vault:8000/")
                wait_for_calls()
        self.assertTrue(self.ask("bank/teller", "is_flowing", "tcp://vault:8002"))
        # The connection is older than the daemons, and must still follow the rules.
        self.addCleanup(self.restore_bank)
        self.up(self.bank(allow='vault = ["route.vault"]'))
        self.wait_until_ended("bank/teller", "tcp://vault:8002")

    def test_killed_data_plane_opens_nothing(self) -> None:
        for node in self.nodes[:2]:
            self.ask("bank/guest", "start_load", urls := ["http://vault:8000/", "tcp://vault:8002", "tcp://vault:9000"])
            killed = self.data_plane(node)
            self.assertTrue(killed)
            for pid in killed:
                os.kill(pid, signal.SIGKILL)
            self.wait_for_outcome(self.node(0), f"http://control-teller.bank.localhost:{GATEWAY_PORT}/", "allowed")
            for url in urls:
                self.wait_for_outcome("bank/teller", url, "allowed")
            self.assertEqual(set(self.ask("bank/guest", "stop_load")) & set(urls), set())
            self.assert_allowed("bank/teller", urls[0], seen_as="bank/teller")
