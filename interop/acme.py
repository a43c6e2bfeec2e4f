"""Follows docs/start/https.md against Pebble, the test CA of Let's Encrypt.

Pebble validates each challenge through the gateway. Its own DNS server resolves every name to loopback.
"""

import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from client import output_of
from cluster import free_ports

PAGE = Path(__file__).parent.parent / "docs/start/https.md"
HOST = "www.example.org"
BROKEN_HOST = "broken.example.org"
BROKEN_ROUTE = f'[route.broken]\nhost = "{BROKEN_HOST}"\ntls = "auto"\nto = "web"\n'
# The renewal starts after 12 seconds, and has 6 to finish.
SHORT_LIFETIME = 19
TIMEOUT = 60


def wait_for(what, probe):
    """Returns the first true result of `probe`."""
    deadline, result = time.monotonic() + TIMEOUT, None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except OSError as error:
            result = error
        time.sleep(0.1)
    raise AssertionError(f"timed out waiting for {what}: {result}")


def fetch(connection, path="/", body=None):
    """Sends one request, and returns the status and the body."""
    with closing(connection):
        connection.request("POST" if body else "GET", path, body, {"Host": HOST})
        response = connection.getresponse()
        return response.status, response.read()


class Site:
    """A daemon with public listeners on loopback, and the servers around it."""

    def __init__(self, stack, synod, programs):
        self.stack, self.program, self.programs = stack, synod, programs
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="interop-")))
        self.http, self.https, self.dns, *self.ports = free_ports(8)
        self.trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.environment = dict(os.environ, SYNOD_DATA_DIR=f"{self.folder}/data", SYNOD_GATEWAY_PORT="0")
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout api.key -out api.pem"
        command += " -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        output_of(command.split(), None, TIMEOUT, self.folder)

    def spawn(self, name, program, *flags):
        """Starts a server, which logs to `NAME.log`."""
        environment = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0", "PEBBLE_WFE_NONCEREJECT": "1"}
        with (self.folder / f"{name}.log").open("w") as log:
            command = [self.programs / program, *flags]
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def start_dns(self):
        """Starts a DNS server that fails only for the broken host."""
        port = self.ports.pop()
        flags = [f"-dns01=127.0.0.1:{self.dns}", f"-management=127.0.0.1:{port}"]
        self.spawn("dns", "pebble-challtestsrv", *flags, "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=")
        connection = http.client.HTTPConnection("127.0.0.1", port)
        wait_for("DNS", lambda: fetch(connection, "/set-servfail", json.dumps({"host": BROKEN_HOST})))

    def start_ca(self, name, lifetime):
        """Starts a Pebble, trusts its root, and selects it for the next daemon."""
        port, management = self.ports.pop(), self.ports.pop()
        settings = {
            "listenAddress": f"127.0.0.1:{port}",
            "managementListenAddress": f"127.0.0.1:{management}",
            "certificate": "api.pem",
            "privateKey": "api.key",
            "httpPort": self.http,
            "certificateValidityPeriod": lifetime,
        }
        (self.folder / f"{name}.json").write_text(json.dumps({"pebble": settings}))
        self.spawn(name, "pebble", f"-config={name}.json", f"-dnsserver=127.0.0.1:{self.dns}", "-strict")
        context = ssl.create_default_context(cafile=self.folder / "api.pem")

        def get(port, path):
            return fetch(http.client.HTTPSConnection("127.0.0.1", port, context=context), path)[1]

        root = wait_for("Pebble", lambda: get(port, "/dir") and get(management, "/roots/0"))
        self.trust.load_verify_locations(cadata=root.decode())
        self.environment["SYNOD_ACME_DIRECTORY"] = f"https://127.0.0.1:{port}/dir"

    def orders(self, name):
        """Counts the orders that a Pebble has received."""
        return (self.folder / f"{name}.log").read_text().count("Added order")

    def synod(self, command, **settings):
        """Runs a command that must succeed."""
        return output_of([self.program, *command.split()], self.environment | settings, TIMEOUT, self.folder)

    def is_settled(self):
        """Whether the broken host has failed, and the other has a current certificate."""
        certificates = json.loads(self.synod("cert ls --output json"))["certificates"]
        return [status["state"] for status in certificates] == ["failed", "valid"]

    def connect(self):
        """Returns a verified connection that never reconnects."""
        connection = http.client.HTTPConnection("127.0.0.1", self.https)
        connection.auto_open = False
        stream = socket.create_connection(("127.0.0.1", self.https), TIMEOUT)
        connection.sock = self.trust.wrap_socket(stream, server_hostname=HOST)
        return connection

    def visit(self, connection=None):
        """Loads the page, and returns the certificate's serial number."""
        with ExitStack() as stack:
            connection = connection or stack.enter_context(closing(self.connect()))
            connection.request("GET", "/", headers={"Host": HOST})
            response = connection.getresponse()
            assert (response.status, response.read()) == (200, b"hello\n"), response.status
            return connection.sock.getpeercert()["serialNumber"]


@contextmanager
def load(site):
    """Sends requests on new connections and on one that stays open. Yields the serial number of each."""
    serials, stop = [], threading.Event()

    def client(connection):
        while not stop.wait(0.005):
            serials.append(site.visit(connection))

    with closing(site.connect()) as lasting, ThreadPoolExecutor(3) as pool:
        clients = [pool.submit(client, connection) for connection in (lasting, None, None)]
        try:
            yield serials
        finally:
            stop.set()
            for future in clients:
                future.result()


def deploy(site):
    """Starts the page's app, with a second host whose validation fails."""
    manifest = re.findall(r"```toml\n(.*?)```", PAGE.read_text(), re.DOTALL)[0]
    (site.folder / "app.toml").write_text(manifest + BROKEN_ROUTE)
    (site.folder / "public").mkdir()
    (site.folder / "public/index.html").write_text("hello\n")
    site.stack.callback(site.synod, "down --all")
    site.synod(
        "up --detach",
        SYNOD_GATEWAY_LISTEN=f"http://127.0.0.1:{site.http},https://127.0.0.1:{site.https}",
        SYNOD_ACME_CA=f"{site.folder}/api.pem",
        SYNOD_ACME_EMAIL="ops@example.org",
    )
    wait_for("the first orders", site.is_settled)
    wait_for("the certificate", site.visit)
    assert fetch(http.client.HTTPConnection("127.0.0.1", site.http))[0] == 308
    printed = site.synod("ps")
    assert f"{BROKEN_HOST} has no usable certificate (the CA refused" in printed, printed


def run(synod, programs):
    """Runs the suite, and returns its summary."""
    with ExitStack() as stack:
        site = Site(stack, synod, programs)
        site.start_dns()
        site.start_ca("short", SHORT_LIFETIME)
        deploy(site)
        with load(site) as serials:
            site.start_ca("long", 86_400)
            wait_for("the renewal", lambda: len(set(serials)) > 1)
            renewed = site.visit()
            site.synod("daemon restart")
            wait_for("the new directory's certificate", lambda: site.is_settled() and site.visit() != renewed)
            reissued = site.visit()
            site.synod("daemon restart")
        site.synod("down")
        site.synod("up --detach")
        assert wait_for("the stored certificate", site.visit) == reissued
        site.synod(f"cert renew {HOST}")
        wait_for("the requested certificate", lambda: site.visit() != reissued)
        assert site.orders("long") == 3, "a restart caused an order"
        return f"{len(serials)} requests succeeded during a renewal, a change of the CA and two restarts"
