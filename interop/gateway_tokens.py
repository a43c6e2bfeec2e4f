"""Sends the gateway tokens that PyJWT signed, with keys that a provider publishes over HTTPS and rotates.

`run` starts the app with `synod test`, which runs this file as the provider and the client.
"""

import http.client
import json
import os
import secrets
import ssl
import sys
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from client import output_of
from cluster import free_ports, wait_until

PASSED = "tokens verified"
ISSUER = "https://id.example.org"
MANIFEST = """
app = "tokens"

[secret.signing]
env = "SIGNING_KEY"

[service.echo]
run = ["{python}", "{file}", "echo"]
ports.http = "auto"

[route.jwks]
path = "/jwks"
auth.jwt = {{ jwks = "https://127.0.0.1:{provider}/keys", issuer = "{issuer}", audience = "api" }}
to = "echo"

# The provider's certificate does not have this name.
[route.untrusted]
path = "/untrusted"
auth.jwt = {{ jwks = "https://localhost:{provider}/keys", issuer = "{issuer}", audience = "api" }}
to = "echo"

[route.secret]
path = "/secret"
auth.jwt = {{ secret = "secret.signing", issuer = "{issuer}", audience = "api" }}
to = "echo"
"""
CREATE_CERTIFICATE = (
    "openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out cert.pem -subj /CN=provider"
    " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
)
published_keys = {}


def run(synod, packages):
    """Runs the suite and returns its summary."""
    with tempfile.TemporaryDirectory(prefix="interop-") as folder:
        gateway, provider = free_ports(2)
        manifest = Path(folder) / "app.toml"
        manifest.write_text(
            MANIFEST.format(
                python=sys.executable, file=__file__, provider=provider, issuer=ISSUER
            )
        )
        output_of(CREATE_CERTIFICATE.split(), os.environ, 60, folder)
        environment = dict(
            os.environ,
            PYTHONPATH=str(packages),
            SIGNING_KEY=secrets.token_hex(32),
            SSL_CERT_FILE=f"{folder}/cert.pem",
            SYNOD_DATA_DIR=f"{folder}/data",
            SYNOD_GATEWAY_PORT=str(gateway),
        )
        command = [
            synod,
            "test",
            manifest,
            "--",
            sys.executable,
            __file__,
            "check",
            folder,
            str(provider),
        ]
        printed = output_of(command, environment, 300).splitlines()
        return next(line for line in printed if line.startswith(PASSED))


class Handler(BaseHTTPRequestHandler):
    """Serves the keys at `/keys`, and the request's consumer at any other path."""

    def do_GET(self):
        """Responds to a request."""
        keys = json.dumps({"keys": list(published_keys.values())})
        body = (
            keys if self.path == "/keys" else self.headers["synod-consumer"] or ""
        ).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def start_provider(folder, port):
    """Serves the published keys over HTTPS."""
    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{folder}/cert.pem", f"{folder}/key.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def publish(key, algorithm, key_id):
    """Adds the public half of a key to the JWKS."""
    import jwt

    jwk = jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True)
    published_keys[key_id] = {**jwk, "kid": key_id, "alg": algorithm}


def sign(key, algorithm, key_id, lifetime=600):
    """Returns a token for the consumer `customer-1`."""
    import jwt

    claims = {
        "iss": ISSUER,
        "aud": "api",
        "sub": "customer-1",
        "exp": int(time.time()) + lifetime,
    }
    return jwt.encode(claims, key, algorithm, {"kid": key_id} if key_id else None)


def status(path, token):
    """Returns the gateway's status for a token, and checks the consumer that the service saw."""
    connection = http.client.HTTPConnection(
        "127.0.0.1", int(os.environ["SYNOD_GATEWAY_PORT"]), timeout=60
    )
    connection.request(
        "GET",
        path,
        headers={"host": "tokens.localhost", "authorization": f"Bearer {token}"},
    )
    response = connection.getresponse()
    body = response.read()
    connection.close()
    print(path, response.status, body)
    assert (response.status == http.client.OK) == (body == b"customer-1")
    return response.status


def check(folder, port):
    """Tries every algorithm, and then rotates the keys."""
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

    keys = dict.fromkeys(
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
        rsa.generate_private_key(65537, 2048),
    )
    keys["ES256"] = ec.generate_private_key(ec.SECP256R1())
    keys["ES384"] = ec.generate_private_key(ec.SECP384R1())
    keys["EdDSA"] = ed25519.Ed25519PrivateKey.generate()
    publish(ec.generate_private_key(ec.SECP521R1()), "ES512", "unsupported")
    for algorithm, key in keys.items():
        publish(key, algorithm, algorithm)
    start_provider(folder, int(port))
    keys |= dict.fromkeys(["HS256", "HS384", "HS512"], os.environ["SIGNING_KEY"])

    for algorithm, key in keys.items():
        path, other_path = (
            ("/secret", "/jwks") if algorithm.startswith("HS") else ("/jwks", "/secret")
        )
        valid, expired = (
            sign(key, algorithm, algorithm),
            sign(key, algorithm, algorithm, -600),
        )
        altered = valid.rpartition(".")[0] + "." + expired.rpartition(".")[2]
        found = [
            status(path, token)
            for token in (valid, sign(key, algorithm, None), expired, altered)
        ]
        assert [*found, status(other_path, valid)] == [200, 200, 401, 401, 401], (
            algorithm
        )
    old, mismatched = (
        sign(keys["RS256"], "RS256", "RS256"),
        sign(keys["RS256"], "PS256", "RS256"),
    )
    assert [
        status("/jwks", old),
        status("/jwks", mismatched),
        status("/untrusted", old),
    ] == [200, 401, 503]

    key = rsa.generate_private_key(65537, 2048)
    published_keys.clear()
    publish(key, "RS256", "next")
    new, start = sign(key, "RS256", "next"), time.monotonic()
    wait_until(
        "the rotated key works", lambda: status("/jwks", new) == http.client.OK, 20
    )
    assert status("/jwks", old) == http.client.UNAUTHORIZED
    print(
        f"{PASSED} with {len(keys)} algorithms; a rotated key worked after {time.monotonic() - start:.1f} s"
    )


def echo():
    """Runs the service."""
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()


if __name__ == "__main__":
    {"check": check, "echo": echo}[sys.argv[1]](*sys.argv[2:])
