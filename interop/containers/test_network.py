"""Names, connections and published ports. Fixed ports are free in the harness's namespace."""

import pathlib
import shutil
import socket
import socketserver

import network_peer as peer
from harness import ContainerCase

PRIVATE = 'isolate = "sandbox"\nnetwork = "private"'
API = f'[service.api]\n{PRIVATE}\nrun = "python3 network_peer.py serve api"'
PUBLISHED = f"""
app = "net"
{API}
ports.http = {{ port = 80, publish = 8080 }}
ports.sql = {{ port = 5432, proto = "tcp", publish = "0.0.0.0:7002" }}
"""


def dns_response(query):
    """Knows only wiki.corp.test."""
    if not query.endswith(b"\4wiki\4corp\4test\0\0\1\0\1"):
        return query[:2] + b"\x81\x83" + query[4:]
    return query[:2] + b"\x81\x80\0\1\0\1" + query[8:] + b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4\x7f\1\2\3"


class UdpResolver(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(dns_response(self.packet))


class TcpResolver(socketserver.StreamRequestHandler):
    def handle(self):
        response = dns_response(self.rfile.read(int.from_bytes(self.rfile.read(2))))
        self.wfile.write(len(response).to_bytes(2) + response)


class Network(ContainerCase):
    def setUp(self):
        super().setUp()
        # Longer than the address of a unix socket.
        self.data = self.data.with_name("d" * 110)
        shutil.copy(peer.__file__, self.root)

    def python(self, service, code, **options):
        return self.cli("exec", service, "--", "python3", "-c", f"from network_peer import *; {code}", **options)

    def test_names_and_connections(self):
        for server, handler in (socketserver.UDPServer, UdpResolver), (socketserver.TCPServer, TcpResolver):
            self.addCleanup(peer.start(self.enterContext(server(("127.0.0.53", 53), handler))).shutdown)
        resolv_conf = pathlib.Path("/etc/resolv.conf")
        resolv_conf.write_text("nameserver 127.0.0.54\nnameserver 127.0.0.53\nsearch corp.test\n")
        self.addCleanup(resolv_conf.write_text, "")
        self.up(f"""
            app = "net"
            {API}
            instances = 2
            aliases = ["alias"]
            hosts = {{ machine = "host" }}
            ports.http = 8080
            [service.plain]
            run = "python3 network_peer.py serve 127.0.0.9"
            ports.http = 7001
            [service.client]
            {PRIVATE}
            run = "sleep 600"
            needs = ["api"]
            [service.upload]
            {PRIVATE}
            kind = "task"
            run = "python3 network_peer.py upload"
            needs = ["api"]
        """)
        # The second run resolves names over TCP.
        for options in "", "use-vc":
            self.cli("exec", "client", "--", "env", f"RES_OPTIONS={options}", "python3", "-m", "unittest", "network_peer")
        self.python("api", "call('api', 5432); get('http://machine:7001')")
        self.wait_for(lambda: f"{peer.UPLOAD_SIZE} 10.212." in self.cli("logs", "api"))

        address = self.python("client", "print(call('api', 5432)[2])").strip()
        self.addCleanup(self.cli, "down", "net")
        self.up(f'app = "other"\n[service.stranger]\n{PRIVATE}\nrun = "sleep 600"')
        self.assertIn("gaierror", self.python("stranger", "call('api', 5432)", status=1))
        self.assertIn("ConnectionRefused", self.python("stranger", f"call('{address}', 5432)", status=1))

    def test_published_ports(self):
        self.assertIn("which is the gateway's", self.up(PUBLISHED, status=4, SYNOD_GATEWAY_PORT="8080"))
        self.up(f'app = "net"\n{API}\nports.http = 80')
        self.assertEqual(self.json("ps")["gateway_port"], 8080)
        with socket.create_server(("127.0.0.1", 7002)):
            output = self.up(PUBLISHED, status=4)
        self.assertIn("the gateway moves", output)
        self.assertIn("net/api: cannot listen on 0.0.0.0:7002", output)
        self.wait_for(lambda: not self.json("ps").get("rejected"))
        self.assertNotIn("the gateway moves", self.up(PUBLISHED))
        self.assertEqual(peer.get("http://127.0.0.1:8080"), "127.0.0.1:8080 10.212.0.1")

        # A public listener replaces the gateway's process with a confined one.
        connection = socket.create_connection(("127.0.0.1", 7002))
        self.cli("daemon", "restart", SYNOD_GATEWAY_LISTEN="http://127.0.0.1:0")
        self.assertEqual(peer.finish(connection)[1], "10.212.0.1")
        self.wait_for(lambda: len(list(self.data.glob("proxy/[0-9]*"))) == 1)
        self.assertEqual(peer.call("127.0.0.1", 7002)[1], "10.212.0.1")
        gateway = f"http://127.0.0.1:{self.json('ps')['gateway_port']}"
        self.assertEqual(peer.get(gateway, Host="api.net.localhost"), "api.net.localhost 10.212.0.1")
        self.cli("down")
        self.assertRaises(ConnectionRefusedError, peer.call, "127.0.0.1", 7002)
        self.assertEqual({path.name for path in self.data.glob("network/*.sock")} - {"mesh.sock"}, set())

    def test_first_daemon_avoids_a_published_port(self):
        image = self.image({"www/index.html": "hello"}, Cmd=["httpd", "-f", "-h", "/www"])
        self.up(f'app = "net"\n[service.web]\nimage = "{image}"\nports.http = {{ port = 80, publish = 8080 }}')
        self.assertEqual(peer.get("http://127.0.0.1:8080"), "hello")
