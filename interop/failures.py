"""Ten failures that everybody meets, made with the programs in which they happen: `synod why` names each cause.

The programs are PostgreSQL, Redis, nginx, Node.js and curl as Debian has them. Each failure is a service of one app.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from patroni_failover import USER, postgres_bin

# Seconds until a failure shows; only one that does not needs them.
PATIENCE = 60

# By service or URL, the rule that finds the cause, and words of the answer.
EXPECTED = {
    "password": ("password-refused", "refuses the password of the user postgres"),
    "disk": ("disk-full", "the disk is full"),
    "query": ("slow-query", "longer than `statement_timeout`"),
    "file": ("file-missing", "the file ./missing.conf is missing"),
    "port": ("port-taken", "is taken"),
    "memory": ("out-of-memory", "Node.js ran out of heap memory"),
    "certificate": ("certificate-expired", "has expired"),
    "dependency": ("file-missing", "trouble/dependency fails, because trouble/cache fails: the file"),
    "redirect": ("endless-redirect", "redirects in a loop"),
    "http://pages.trouble.localhost:{port}/a": ("endless-redirect", "redirects in a loop"),
    "deploy": ("setting-unknown", "no-such-option"),
}

MANIFEST = """
app = "trouble"

[service.init]
kind = "task"
run = ["sh", "-c", '''{own} {user} {postgres}/initdb -U postgres -A scram-sha-256 --pwfile=right -N -D "$SYNOD_DATA"''']
data = "data"

[service.db]
run = ["sh", "-c", '''exec {user} {postgres}/postgres -D "$SYNOD_DATA" -p "$PORT" -k ""''']
data = "data"
needs = ["init"]
ports.db = {{ proto = "tcp" }}
stop.signal = "INT"

[service.password]
run = ["sh", "-c", "exec {postgres}/psql -h $DB_HOST -p $DB_PORT -U postgres -c 'select 1'"]
env.PGPASSWORD = "wrong"
needs = ["db"]

[service.disk]
run = ["sh", "-c", "exec {postgres}/psql -h $DB_HOST -p $DB_PORT -U postgres -c 'select generate_series(1, 9999)' >/dev/full"]
env.PGPASSWORD = "right"
needs = ["db"]

[service.query]
run = ["sh", "-c", "exec {postgres}/psql -h $DB_HOST -p $DB_PORT -U postgres -c 'select pg_sleep(60)'"]
env = {{ PGPASSWORD = "right", PGOPTIONS = "-c statement_timeout=50ms" }}
needs = ["db"]

[service.file]
run = ["{nginx}", "-e", "stderr", "-p", ".", "-c", "missing.conf"]

[service.port]
run = ["sh", "-c", "exec redis-server --port $DB_PORT --bind 127.0.0.1"]
needs = ["db"]

[service.memory]
run = ["{node}", "--max-old-space-size=16", "-e", "const kept = []; for (;;) kept.push(Array(9999).fill(kept.length))"]

[service.cache]
run = ["redis-server", "missing.conf"]
ports.redis = {{ proto = "tcp" }}

[service.dependency]
run = ["sh", "-c", "exec redis-cli -h $CACHE_HOST -p $CACHE_PORT ping"]

[service.pages]
run = ["sh", "-c", "sed s/PORT/$PORT/ pages.conf >pages.$PORT.conf && exec {nginx} -e stderr -p . -c pages.$PORT.conf"]
ports.http = "auto"

[service.redirect]
run = ["sh", "-c", "exec curl -sSL $PAGES_URL/a"]
needs = ["pages"]

[service.tls]
run = ["sh", "-c", "sed s/PORT/$PORT/ tls.conf >tls.$PORT.conf && exec {nginx} -e stderr -p . -c tls.$PORT.conf"]
ports.https = {{ proto = "tcp" }}

[service.certificate]
run = ["sh", "-c", "exec curl -sS --cacert expired.pem https://localhost:$TLS_PORT/"]
needs = ["tls"]

[service.deploy]
run = ["sh", "-c", "exec redis-server --port $PORT {option}"]
ports.redis = {{ proto = "tcp" }}
"""

NGINX = """
daemon off;
master_process off;
pid {name}.pid;
events {{}}
http {{
    access_log off;
    absolute_redirect off;
    client_body_temp_path {name}-body;
    proxy_temp_path {name}-proxy;
    fastcgi_temp_path {name}-fastcgi;
    uwsgi_temp_path {name}-uwsgi;
    scgi_temp_path {name}-scgi;
    server {{ {server} }}
}}
"""
CIRCLE = "listen 127.0.0.1:PORT; location /a { return 302 /b; } location /b { return 302 /a; }"
TLS = "listen 127.0.0.1:PORT ssl; ssl_certificate expired.pem; ssl_certificate_key key.pem;"


def prepare(folder: Path) -> None:
    """Makes the files that the programs find, and not those that they miss."""
    (folder / "right").write_text("right\n")
    for name, server in ("pages", CIRCLE), ("tls", TLS):
        (folder / f"{name}.conf").write_text(NGINX.format(name=name, server=server))
    request = ["openssl", "req", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"]
    request += ["-keyout", "key.pem", "-out", "request.pem"]
    sign = [
        "openssl",
        "x509",
        "-req",
        "-in",
        "request.pem",
        "-signkey",
        "key.pem",
        "-days",
        "-1",
        "-out",
        "expired.pem",
    ]
    for command in request, sign:
        subprocess.run(command, check=True, cwd=folder, capture_output=True)


def run(synod: Path, nginx: Path, node: Path) -> str:
    """Makes all of them happen, and asks why."""
    folder = Path(tempfile.mkdtemp(prefix="interop-failures-"))
    # PostgreSQL's own user must get through.
    folder.chmod(0o755)
    environment = os.environ | {"SYNOD_DATA_DIR": str(folder / "state"), "SYNOD_GATEWAY_PORT": "0"}

    def ask(*words: str) -> str:
        command = [synod, *words]
        done = subprocess.run(
            command, check=False, cwd=folder, env=environment, capture_output=True, text=True, timeout=300
        )
        return done.stdout

    def up(option: str) -> None:
        user = " ".join(USER) if os.geteuid() == 0 else ""
        own = 'chown postgres "$SYNOD_DATA" &&' if user else ""
        programs = {"postgres": postgres_bin(), "nginx": nginx, "node": node}
        (folder / "app.toml").write_text(MANIFEST.format(option=option, user=user, own=own, **programs))
        # It says that services fail, which is what they are to do.
        ask("up", "app.toml", "--detach", "--wait", "20s")

    try:
        prepare(folder)
        up("")
        up("--no-such-option yes")
        port = json.loads(ask("daemon", "status", "--output", "json"))["health"]["gateway_port"]
        for what, expected in EXPECTED.items():
            wait_for(lambda what=what: ask("why", what.format(port=port), "--output", "json"), what, expected)
        changed = [
            reason["text"] for reason in json.loads(ask("why", "deploy", "--output", "json"))[0]["why"]
        ]
        if not any("changed: deploy" in text for text in changed):
            raise AssertionError(f"the deployment that broke it is not told: {changed}")
        return f"the causes of {len(EXPECTED)} failures were named"
    finally:
        ask("down", "trouble")
        ask("daemon", "stop")
        shutil.rmtree(folder)


def wait_for(why, what: str, expected: tuple[str, str]) -> None:
    """Returns when the answer has the rule and the words."""
    give_up = time.monotonic() + PATIENCE
    while True:
        answer = why()
        causes = json.loads(answer or "[]")
        if causes and causes[0]["rule"] == expected[0] and expected[1] in json.dumps(causes[0]):
            return
        if time.monotonic() > give_up:
            raise AssertionError(f"{what}: {expected} was not found, but {answer}")
        time.sleep(0.5)
