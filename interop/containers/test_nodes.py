"""Names and connections between containers on two nodes."""

import json
import socket

from harness import ContainerCase

# Prints the server's host name, and the address from which it was called.
WHO = '#!/bin/sh\necho\necho "$(hostname) $REMOTE_ADDR"\n'


class Nodes(ContainerCase):
    def setUp(self) -> None:
        super().setUp()
        worker = {"SYNOD_DATA_DIR": str(self.data.with_name("worker")), "SYNOD_GATEWAY_PORT": "0"}
        self.cli("cluster", "init", "--name=a", "--advertise=127.0.0.2")
        self.addCleanup(self.cli, "cluster", "leave", "--force", status=None)
        token = self.json("cluster", "token")["token"]
        # A confined data plane resolves the host name through its broker.
        self.cli("join", token, "--name=b", "--advertise=localhost", "--listen=127.0.0.1", **worker)
        self.addCleanup(self.cli, "cluster", "leave", "--force", status=None, **worker)
        self.cli("node", "label", "a", "side=left")

    def shell(self, script: str, status: int | None = 0) -> str:
        return self.cli("exec", "client", "--", "sh", "-ec", script, status=status).strip()

    def responses(self, address: str) -> set[str]:
        return set(self.shell(f"for n in 1 2 3 4; do wget -qO- {address}/cgi-bin/who; done").splitlines())

    def test_names_span_nodes(self) -> None:
        image = self.image({"/www/cgi-bin/who": WHO})
        self.up(f"""
            app = "net"
            [service.db]
            image = "{image}"
            run = ["sh", "-c", "cd /www; httpd -p 0.0.0.0:9000; httpd -p 0.0.0.0:80; exec httpd -f -p 0.0.0.0:5432"]
            instances = 2
            ports.sql = {{ port = 5432, proto = "tcp" }}
            ports.http = 80
            stop.grace = "100ms"
            [service.client]
            image = "{image}"
            run = "sleep 600"
            needs = ["db"]
            place.require = "side=left"
            stop.grace = "100ms"
        """)
        own = self.shell("hostname -i")
        both = self.responses("0.db:5432") | self.responses("1.db:9000")
        self.assertEqual([line.split()[1] for line in both], [own, own])
        self.assertEqual(self.responses("db:5432"), both)
        self.assertEqual(self.responses("db:9000"), both)
        self.assertEqual(len(self.responses("db:80")), 2)
        for line in both:
            self.assertEqual(self.responses(f"{line.split()[0]}:9000"), {line})
        self.assertIn("refused", self.shell("wget -qO- db:1", status=1))

        remote = json.loads((self.data / "network/net.json").read_text())["remote"]
        uplink = json.loads((self.data / "network/uplink").read_text())
        for token, expected in (uplink["token"], b"\0"), ("wrong", b""):
            request = json.dumps({"token": token, "app": "net", "caller": own, "candidates": remote, "port": 9000})
            with socket.create_connection(uplink["address"].split(":")) as connection:
                connection.sendall(len(request).to_bytes(2) + request.encode())
                self.assertEqual(connection.recv(1), expected)

        self.cli("node", "label", "b", "zone=far")
        self.wait_for(lambda: len(self.responses("db:5432")) == 1)
