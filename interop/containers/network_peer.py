"""The server and the checks that test_network.py runs inside containers."""

import http.server
import os
import socket
import socketserver
import sys
import threading
import unittest
import urllib.parse
import urllib.request

UPLOAD_SIZE = 8 << 20


class HostEcho(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{self.headers['Host']} {self.client_address[0]}".encode())


class ByteCounter(socketserver.StreamRequestHandler):
    """Reads to the end, then reports the size, the caller and itself."""

    def handle(self):
        report = f"{len(self.rfile.read())} {self.client_address[0]} {self.request.getsockname()[0]}"
        print(report, flush=True)
        self.wfile.write(report.encode())


def start(server):
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    return server


def finish(connection):
    with connection:
        connection.shutdown(socket.SHUT_WR)
        return connection.recv(100).decode().split()


def call(host, port):
    return finish(socket.create_connection((host, port), 60))


def get(url, **headers):
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=60) as response:
        return response.read().decode()


class Checks(unittest.TestCase):
    def test_undeclared_port_is_balanced_and_sees_the_caller(self):
        own = socket.gethostbyname(socket.gethostname())
        expected = [["0", own, socket.gethostbyname(f"{slot}.api")] for slot in (0, 1)]
        self.assertCountEqual([call("api", 5432), call("Alias", 5432)], expected)
        self.assertEqual(call("1.api", 5432), expected[1])

    def test_http_goes_through_the_gateway(self):
        self.assertEqual(get("http://api:8080"), "api:8080 10.212.0.1")
        self.assertIn(" 10.212.0.1", get(os.environ["API_URL"]))
        self.assertEqual(get("http://plain:7001"), "plain:7001 127.0.0.1")

    def test_own_listener_wins_over_a_forwarded_port(self):
        address = "127.0.0.1", urllib.parse.urlsplit(os.environ["SYNOD_URL"]).port
        socket.create_connection(address).close()
        with socket.create_server(address) as server, socket.create_connection(address):
            server.settimeout(60)
            server.accept()[0].close()

    def test_closed_ports_refuse(self):
        for address in ("api", 1), ("plain", 1), ("127.0.0.1", 7001), ("10.212.0.1", 7001):
            self.assertRaises(ConnectionRefusedError, socket.create_connection, address)

    def test_udp_fails_at_once(self):
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            self.assertRaises(PermissionError, udp.sendto, b"x", ("api", 5432))

    def test_names(self):
        self.assertEqual(socket.gethostbyname("wiki"), "127.1.2.3")
        self.assertRaises(socket.gaierror, socket.getaddrinfo, "api", 0, socket.AF_INET6)
        self.assertRaises(socket.gaierror, socket.gethostbyname, "2.api")


def serve(name):
    start(socketserver.ThreadingTCPServer((name, 5432), ByteCounter))
    http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), HostEcho).serve_forever()


def upload():
    connection = socket.create_connection(("api", 5432))
    connection.sendall(bytes(UPLOAD_SIZE))
    os._exit(0)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
