"""kazoo over TLS, with client certificates."""

import ssl
import subprocess
from contextlib import suppress
from pathlib import Path
from socket import create_connection
from typing import Any
from unittest import TestCase

from clients import kazoo_client
from harness import (
    TIMEOUT,
    Ensemble,
    RealZooKeeper,
    SynodCluster,
    against_zookeeper,
    wait_for,
)
from kazoo import exceptions, security  # type: ignore[import-not-found]

# Each module has its own network namespace.
HOST, PORT = "127.0.0.1", 2281


def issue(name: str, *flags: str) -> None:
    """Writes NAME.pem and NAME.key to the current directory."""
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=shop/CN={name}"
    files = ["-keyout", f"{name}.key", "-out", f"{name}.pem"]
    subprocess.run([*command.split(), *files, *flags], check=True, capture_output=True)


def tls_server() -> Ensemble:
    if not against_zookeeper():
        flags = ["--client-cert=server.pem", "--client-key=server.key", "--client-ca=ca.pem"]
        return SynodCluster(flags=[f"--listen-zookeeper={HOST}:{PORT}", *flags])
    Path("store.pem").write_text(Path("server.key").read_text() + Path("server.pem").read_text())
    properties = {
        "secureClientPortAddress": HOST,
        "secureClientPort": PORT,
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        "ssl.keyStore.location": "store.pem",
        "ssl.trustStore.location": "ca.pem",
    }
    return RealZooKeeper(properties=properties)


def ruok(name: str | None) -> bytes:
    """Returns the response to a client with this certificate, which is empty if the server refuses it."""
    context = ssl.create_default_context(cafile="ca.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if name:
        context.load_cert_chain(f"{name}.pem", f"{name}.key")
    with (
        suppress(ssl.SSLError, ConnectionError),
        create_connection((HOST, PORT), TIMEOUT) as plain,
        context.wrap_socket(plain, server_hostname=HOST) as connection,
    ):
        connection.sendall(b"ruok")
        return connection.recv(4)
    return b""


class Tls(TestCase):
    servers: Ensemble

    @classmethod
    def setUpClass(cls) -> None:
        leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{HOST}"]
        issue("ca")
        issue("stranger", *leaf)
        for name in ["server", "alice", "bob"]:
            issue(name, "-CA", "ca.pem", "-CAkey", "ca.key", *leaf)
        cls.servers = cls.enterClassContext(tls_server())
        wait_for(lambda: ruok("alice"), b"imok")

    def connect(self, name: str) -> Any:
        files: dict[str, Any] = {"ca": "ca.pem", "certfile": f"{name}.pem", "keyfile": f"{name}.key"}
        return self.enterContext(kazoo_client(f"{HOST}:{PORT}", use_ssl=True, **files))

    def test_certificate_subject_is_the_x509_identity(self) -> None:
        alice = self.connect("alice")
        alice.create("/a", b"private", acl=security.CREATOR_ALL_ACL)
        self.assertEqual(alice.get_acls("/a")[0], [security.make_acl("x509", "CN=alice,O=shop", all=True)])
        self.assertEqual(self.connect("alice").get("/a")[0], b"private")
        self.assertRaises(exceptions.NoAuthError, self.connect("bob").get, "/a")
        plain = self.enterContext(kazoo_client(self.servers.connect_string))
        self.assertRaises(exceptions.NoAuthError, plain.get, "/a")

    def test_client_needs_a_certificate_from_the_ca(self) -> None:
        self.assertEqual([ruok(name) for name in (None, "stranger", "bob")], [b"", b"", b"imok"])
