"""The registry client, against a mock."""

import base64
import contextlib
import json
import select
import socket
import ssl
import subprocess
import threading

from image_case import ImageCase
from mock_registry import ARCHITECTURE, MockRegistry, digest, random_layer

LOGIN = base64.b64encode(b"deploy:p@ss+").decode()


class PullTest(ImageCase):
    def setUp(self):
        super().setUp()
        self.registry = self.enterContext(MockRegistry())
        self.layers = [random_layer(), random_layer()]
        self.blobs = self.registry.add_image("1", self.layers)
        self.name = f"{self.registry.host}/app:1"

    def pull(self, *args, **options):
        return self.cli("image", "pull", *(args or [self.name]), **options)

    def configure(self, **config):
        self.put("docker/config.json", json.dumps(config))

    def test_layers_download_in_parallel_and_only_once(self):
        both = threading.Barrier(2, timeout=20)
        self.registry.intercept = lambda request: request.item in self.blobs and both.wait() is None
        self.registry.add_image("2", [self.layers[0], random_layer(), self.layers[0]])
        self.pull(self.name, f"{self.registry.host}/app:2")
        self.pull(self.name, "--platform", "linux/s390x")
        self.assertEqual([self.registry.ranges(blob) for blob in self.blobs], [[None], [None]])
        platforms = {image["names"][0]: image["platform"] for image in self.images()}
        self.assertEqual(platforms[self.name], f"linux/{ARCHITECTURE}")
        self.assertEqual(platforms[f"{self.name} (linux/s390x)"], "linux/s390x")
        self.assertIn("only for", self.pull(self.name, "--platform", "linux/mips", status=1))
        self.assertNotIn("\x1b", self.pull(f"{self.registry.host}/app:3", status=3))
        self.assertEqual(self.prune()["images"], 0)
        self.assertEqual(self.prune("--all")["layers"], 3)

    def test_credentials_come_from_the_file_or_a_helper(self):
        self.registry.intercept = lambda request: request.authorization != f"Basic {LOGIN}" and request.respond(
            401, WWW_Authenticate='Basic realm="mock"')
        self.assertIn("docker login", self.pull(status=6))
        self.configure(auths={self.registry.host: {"auth": LOGIN}})
        self.pull()
        self.configure(credsStore="mock")
        self.assertIn("docker-credential-mock", self.pull(status=6))
        self.put("bin/docker-credential-mock", f"""#!/bin/sh
            [ "$1 $(cat)" = "get {self.registry.host}" ] && echo '{{"Username": "deploy", "Secret": "p@ss+"}}'""")
        self.pull()

    def test_tokens_are_renewed_and_do_not_follow_redirects(self):
        storage = self.enterContext(MockRegistry())
        storage.items = self.registry.items
        logins = []

        def intercept(request):
            if request.item == "token":
                logins.append(request.authorization or request.rfile.read(int(request.headers["Content-Length"])))
                return request.respond(200, b'{"token": "%d"}' % len(logins))
            is_expired = request.item in self.blobs and request.authorization == "Bearer 1"
            if is_expired or request.authorization != f"Bearer {len(logins)}":
                return request.respond(401, WWW_Authenticate=f'Bearer realm="http://{self.registry.host}/token"')
            return "/blobs/" in request.path and request.respond(307, Location=f"http://{storage.host}/{request.item}")

        self.registry.intercept = intercept
        self.configure(auths={self.registry.host: {"auth": LOGIN}})
        self.pull()
        self.assertEqual(logins, [f"Basic {LOGIN}"] * 2)
        self.registry.add_image("1")
        storage.intercept = lambda request: request.respond(401, WWW_Authenticate=f'Bearer realm="http://{storage.host}/"')
        self.configure(auths={self.registry.host: {"identitytoken": "saved"}})
        self.pull(status=6)
        self.assertIn(b"refresh_token=saved", logins[-1])
        self.assertEqual({(request.command, request.authorization) for request in storage.requests}, {("GET", None)})

    def test_downloads_resume_after_breaks_and_rate_limits(self):
        [blob] = self.registry.add_image("1")
        steps = [
            lambda request: request.serve(limit=1000),
            lambda request: request.respond(429, Retry_After=0),
            lambda request: request.serve(limit=1000),
            lambda request: request.respond(429, Retry_After=3600),
            lambda request: request.respond(200, self.registry.items[blob], limit=500),
            lambda request: request.serve(),
        ]
        self.registry.intercept = lambda request: request.item == blob and steps.pop(0)(request)
        self.assertIn("try later", self.pull(status=1))
        self.pull()
        self.assertEqual(self.registry.ranges(blob), [None] + [f"bytes={n}-" for n in [1000, 1000, 2000, 2000, 500]])

    def test_damaged_content_is_refused(self):
        items = self.registry.items
        pinned = f"{self.registry.host}/app@{digest(items['1'])}"
        for item, damage, message in [
            (digest(items["1"]), lambda content: content + b" ", "does not match"),
            (self.blobs[0], lambda content: content[::-1], self.blobs[0]),
            (self.blobs[0], lambda content: content * 2, "exceeds its declared"),
        ]:
            self.registry.items = {**items, item: damage(items[item])}
            self.assertIn(message, self.pull(pinned, status=1))
        self.assertEqual(self.images(), [])
        self.registry.items = items
        self.pull(pinned)

    def test_mirrors_come_first(self):
        mirror = self.enterContext(MockRegistry())
        self.variables["SYNOD_REGISTRY_MIRRORS"] = f"{self.registry.host}=http://{mirror.host}/cache"
        self.assertIn("skipping the mirror", self.pull())
        self.assertEqual(mirror.requests[0].path, "/v2/cache/app/manifests/1")
        mirror.add_image("1")
        self.registry.requests.clear()
        self.pull()
        self.assertEqual(self.registry.requests, [])

    def test_proxies_and_private_authorities(self):
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key", "-out", "crt", "-subj", "/CN=mock", "-addext", "subjectAltName=DNS:registry.test,IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"],
            cwd=self.root, check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.root / "crt", self.root / "key")
        secure, proxy = self.enterContext(MockRegistry(tls)), self.registry
        secure.add_image("1")
        proxy.intercept = lambda request: request.command == "CONNECT" and tunnel(request, secure.server_address)
        self.variables.update(dict.fromkeys(["HTTPS_PROXY", "HTTP_PROXY"], f"http://deploy:p%40ss+@{proxy.host}"))
        for host in [secure.host, "registry.test"]:
            self.assertEqual(proxy.requests, [])
            self.assertIn(f"certs.d/{host}/ca.crt", self.pull(f"{host}/app:1", status=1))
            self.put(f"docker/certs.d/{host}/ca.crt", (self.root / "crt").read_text())
            self.pull(f"{host}/app:1")
        self.assertEqual({request.path for request in proxy.requests}, {"registry.test:443"})
        self.variables["SYNOD_INSECURE_REGISTRIES"] = "registry.test"
        self.pull("registry.test/app:1")
        self.assertIn("http://registry.test/v2/app/blobs/", proxy.requests[-1].path)
        for server, expected in [(proxy, f"Basic {LOGIN}"), (secure, None)]:
            self.assertEqual({request.headers["Proxy-Authorization"] for request in server.requests}, {expected})


def tunnel(request, address):
    request.respond(200)
    with socket.create_connection(address) as upstream, contextlib.suppress(ConnectionError):
        peers = {upstream: request.connection, request.connection: upstream}
        while data := (source := select.select(peers, [], [])[0][0]).recv(65536):
            peers[source].sendall(data)
    return True
