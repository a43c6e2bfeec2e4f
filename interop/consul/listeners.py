"""Tests the listeners of `synod server`: invalid flags, TLS with tokens, and the loss of a quorum."""

import socket
import subprocess
from pathlib import Path

from harness import TIMEOUT, Endpoint, Harness, expect, wait_for

TLS = "--client-cert=cert.pem --client-key=key.pem"


def invalid_flags(harness: Harness) -> None:
    Path("short.token").write_text("short")
    local = "--listen-consul=127.0.0.1:8500"
    with socket.create_server(("127.0.0.1", 8700)):
        for flags, reason in {
            "--listen-consul=0.0.0.0:8500 --consul-acl=deny": "SYN-0014",
            f"--listen-consul=0.0.0.0:8500 {TLS}": "SYN-0014",
            f"--listen-consul=0.0.0.0:8500 {TLS} --consul-acl=allow": "SYN-0014",
            f"--listen-consul=http://0.0.0.0:8500 {TLS} --consul-acl=deny": "SYN-0014",
            "--listen-consul=https://127.0.0.1:8500": "needs a certificate",
            "--listen-consul=127.0.0.1:8700": "nothing was started",
            "--listen-dns=127.0.0.1:8700": "nothing was started",
            "--consul-acl=deny": "--listen-consul",
            f"{local} --consul-datacenter=a.b": "1 to 63 letters",
            f"{local} --consul-acl=deny --consul-management-token-file=short.token": "16 to 256",
            f"{local} --consensus=pbft --roster=roster --signing-key=key": "cannot be used with",
        }.items():
            command = [str(harness.synod), "--data-dir=refused", "server", *flags.split()]
            done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=TIMEOUT)
            assert done.returncode != 0 and reason in " ".join(done.stderr.split()), f"{flags}: {done.stderr}"


def tls_with_tokens(harness: Harness) -> None:
    Path("management.token").write_text("a-token-for-this-test\n")
    flags = f"--listen-consul=0.0.0.0:8501,http://127.0.0.1:8500 {TLS} --consul-datacenter=east --consul-acl=deny"
    flags += " --consul-management-token-file=management.token"
    server = harness.spawn("tls", harness.synod, "--data-dir=tls", "server", *flags.split())
    wait_for(lambda: Endpoint(8500).send("GET", "/v1/kv/a").status, 403)
    options = ["-http-addr=https://127.0.0.1:8501", "-ca-file=cert.pem", "-datacenter=east"]
    put = [str(harness.program("consul")), "kv", "put", *options]
    harness.run(*put, "-token-file=management.token", "a", "allowed")
    harness.run(*put, "a", "denied", status=1)
    for option, version in [("--http1.1", "1.1"), ("--http2", "2")]:
        curl = ["curl", "-sS", option, "--cacert", "cert.pem", "-w", " %{http_version}"]
        url = "https://127.0.0.1:8501/v1/kv/a?raw&token=a-token-for-this-test"
        expect(harness.run(*curl, url), f"allowed {version}")
    server.terminate()
    expect(server.wait(TIMEOUT), 0)


def quorum_loss(harness: Harness) -> None:
    survivor, *others = harness.cluster()
    wait_for(lambda: survivor.put("/v1/kv/a", b"1"), True)
    wait_for(lambda: survivor.get("/v1/kv/a?raw&stale"), "1")
    wait_for(lambda: survivor.get("/v1/status/leader") in survivor.get("/v1/status/peers"), True)
    for server in others:
        server.process.kill()
    wait_for(lambda: survivor.get("/v1/status/leader"), "")
    wait_for(lambda: survivor.send("GET", "/v1/kv/a?stale").headers["X-Consul-KnownLeader"], "false")
    expect(survivor.get("/v1/kv/a?raw&stale"), "1")
    expect(len(survivor.get("/v1/catalog/nodes?stale")), 3)
    refused = survivor.send("GET", "/v1/kv/a")
    assert refused.status == 500 and "No cluster leader" in refused.body, refused


def run(harness: Harness) -> str:
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem"
    harness.run(*command.split(), "-subj", "/CN=server", "-addext", "subjectAltName=IP:127.0.0.1")
    invalid_flags(harness)
    tls_with_tokens(harness)
    quorum_loss(harness)
    return "invalid flags, TLS with tokens, and stale reads without a quorum"
