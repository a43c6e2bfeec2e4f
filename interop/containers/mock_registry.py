"""A registry on loopback whose responses a test can replace."""

import gzip
import hashlib
import http.server
import io
import json
import os
import platform
import tarfile
import threading

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
OCI = "application/vnd.oci.image."


def digest(content):
    return "sha256:" + hashlib.sha256(content).hexdigest()


def random_layer():
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        entry = tarfile.TarInfo("data")
        entry.size = 100_000
        tar.addfile(entry, io.BytesIO(os.urandom(entry.size)))
    return archive.getvalue()


class Request(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.item = self.path.split("?")[0].rsplit("/", 1)[-1]
        self.authorization = self.headers["Authorization"]
        self.server.requests.append(self)
        if not self.server.intercept(self):
            self.serve()

    do_POST = do_CONNECT = do_GET

    def serve(self, limit=None):
        """Sends the requested item, or only `limit` bytes of it."""
        if self.item not in self.server.items:
            return self.respond(404, b'{"errors": [{"message": "unknown \\u001b[2J"}]}')
        start = int(self.headers.get("Range", "0").strip("bytes=-"))
        return self.respond(206 if start else 200, self.server.items[self.item][start:], limit=limit)

    def respond(self, status, body=b"", limit=None, **headers):
        self.send_response(status)
        for name, value in {"Content_Length": len(body), **headers}.items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        self.wfile.write(body[:limit])
        return True

    def log_message(self, *_):
        pass


class MockRegistry(http.server.ThreadingHTTPServer):
    """Serves `items` in every repository, unless `intercept(request)` returns true."""

    request_queue_size = 64

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), Request)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.host = f"127.0.0.1:{self.server_port}"
        self.items, self.requests = {}, []
        self.intercept = lambda request: False
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def add(self, kind, content):
        content = content if isinstance(content, bytes) else json.dumps(content).encode()
        self.items[digest(content)] = content
        return {"mediaType": OCI + kind, "digest": digest(content), "size": len(content)}

    def add_image(self, tag, layers=None):
        """Adds an index of two platforms. Returns the digests of the compressed layers."""
        layers = layers or [random_layer()]
        blobs = [self.add("layer.v1.tar+gzip", gzip.compress(layer, mtime=0)) for layer in layers]
        rootfs = {"type": "layers", "diff_ids": [digest(layer) for layer in layers]}
        manifests = []
        for architecture in ["s390x", ARCHITECTURE]:
            target = {"os": "linux", "architecture": architecture}
            config = self.add("config.v1+json", {**target, "rootfs": rootfs})
            manifest = self.add("manifest.v1+json", {"schemaVersion": 2, "config": config, "layers": blobs})
            manifests.append({**manifest, "platform": target})
        self.items[tag] = self.items[self.add("index.v1+json", {"schemaVersion": 2, "manifests": manifests})["digest"]]
        return [blob["digest"] for blob in blobs]

    def ranges(self, item):
        """Returns the `Range` header of each request for `item`."""
        return [request.headers["Range"] for request in self.requests if request.item == item]
