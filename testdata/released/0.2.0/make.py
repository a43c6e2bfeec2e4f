"""Writes the golden files of this folder with the binary of release 0.2.0.

    unshare --mount --net --uts --pid --fork --mount-proc python3 make.py SYNOD

The namespaces keep the machine's paths, ports and name out of the files.
"""

import http.client
import json
import re
import shutil
import socket
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
SHOP, STATE = Path("/srv/shop"), Path("/srv/state")
SYNOD = "/srv/synod"
ENV = {"PATH": "/usr/bin:/bin", "HOME": "/srv", "SYNOD_DATA_DIR": str(STATE)}
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
transcript: list[dict[str, Any]] = []


def run(*args: str) -> str:
    return subprocess.check_output([SYNOD, *args], env=ENV, cwd=SHOP, text=True)


def command(line: str) -> None:
    """Runs a command, and records its exit code and its JSON output."""
    args = [SYNOD, *line.split()]
    done = subprocess.run(args, env=ENV, cwd=SHOP, text=True, stdout=subprocess.PIPE, check=False)
    values, rest = [], done.stdout.strip()
    while rest and "--output json" in line:
        value, end = json.JSONDecoder().raw_decode(rest)
        values.append(value)
        rest = rest[end:].strip()
    transcript.append({"command": line, "status": done.returncode, "response": values})


def request(line: str, body: Any = None, key: str = "", *, stored: bool = False) -> Any:
    """Sends and records a request. `stored` marks a response whose values must never change."""
    method, path = line.split()
    path = path if path.startswith("/v1") else "/v1/apps/shop" + path
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(str(STATE / "api.sock"))
    headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
    text = "" if body is None else json.dumps(body)
    connection.request(method, path, text, headers)
    response = connection.getresponse()
    value = json.loads(response.read() or "null")
    transcript.append(
        {"request": f"{method} {path}", "key": key, "body": text, "stored": stored}
        | {"status": response.status, "response": value}
    )
    return value


def event(name: str, kind: str, **more: Any) -> dict[str, Any]:
    return {"specversion": "1.0", "id": name, "source": "/web", "type": kind, **more}


def idempotent_writes() -> None:
    placed = event("1", "order.placed", subject="Zoë", tags="eu,gift", data={"b": 1.5, "a": [1]})
    request("POST /events", placed, stored=True)
    request("POST /events", event("2", "order.bad", subject="bad", data_base64="AP8="), stored=True)
    paid = event("3", "order.paid", data={"z": 1, "a": 2})
    request("POST /streams/order-7?revision=0", paid, "paid-7", stored=True)
    ops = [
        {"append": event("4", "order.packed", subject="order-7")},
        {"put": {"key": "stock", "value": {"left": 3}}},
        {"timer": {"at": "2099-01-01T00:00:00Z", "event": event("5", "remind")}},
    ]
    request("POST /tx", {"ops": ops}, "packed-7", stored=True)
    request("POST /sagas/bill?wait=60s", {"cents": 500}, "1")


def send_telemetry() -> None:
    url, token = run("exec", "web", "--", "sh", "-c", "echo $SYNOD_URL $SYNOD_TOKEN").split()
    now, ids = str(time.time_ns()), {"traceId": TRACE, "spanId": "00f067aa0ba902b7"}
    span = ids | {"name": "charge", "startTimeUnixNano": now, "endTimeUnixNano": now}
    log = ids | {"timeUnixNano": now, "severityNumber": 9, "body": {"stringValue": "charged"}}
    metric = {"name": "orders", "gauge": {"dataPoints": [{"timeUnixNano": now, "asInt": "7"}]}}
    for path, body in {
        "traces": {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]},
        "logs": {"resourceLogs": [{"scopeLogs": [{"logRecords": [log]}]}]},
        "metrics": {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]},
    }.items():
        connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc)
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
        connection.request("POST", f"/v1/{path}", json.dumps(body), headers)
        assert connection.getresponse().status == 200


def sign_in() -> None:
    link = urllib.parse.urlsplit(run("console").strip())
    connection = http.client.HTTPConnection("127.0.0.1", link.port)
    connection.request("GET", f"/?{link.query}", headers={"Host": link.netloc})
    cookie = connection.getresponse().headers["Set-Cookie"].split(";")[0]
    (HERE / "cookie.txt").write_text(cookie + "\n")


def save(directory: Path, name: str) -> None:
    """Copies a data directory without sockets, locks, ports and the unwritten end of its log."""
    shutil.rmtree(HERE / name, ignore_errors=True)
    ignore = shutil.ignore_patterns("*.sock", "*lock", "*.port", "daemon.log")
    shutil.copytree(directory, HERE / name, ignore=ignore)
    for log in (HERE / name).rglob("wal-*.log"):
        log.write_bytes(log.read_bytes().rstrip(b"\0"))


def write_data_directory() -> None:
    manifest = (HERE / "app.toml").read_text()
    (SHOP / "broken").touch()
    for text in (manifest.replace('"two"', '"one"'), manifest):
        (SHOP / "app.toml").write_text(text)
        run("up", "--detach")
    idempotent_writes()
    request("POST /events", event("6", "user.joined", subject="ann"))
    request("POST /sagas/checkout?wait=3s", {"cents": 700}, "2")
    request("POST /events", event("7", "parcel.signed", correlationid="checkout.2"))
    request("POST /sagas/declined?wait=3s", {"cents": 900}, "3")
    send_telemetry()
    sign_in()
    run("stop", "web")
    time.sleep(3)
    telemetry = {
        "spans": request(f"GET /v1/traces/{TRACE}")["spans"],
        "logs": request("GET /v1/logs")["logs"],
        "series": request("GET /v1/metrics?name=orders")["series"],
        "events": request("GET /v1/timeline")["events"],
    }
    (HERE / "telemetry.json").write_text(json.dumps(telemetry) + "\n")
    run("daemon", "stop")
    save(STATE, "data")
    (SHOP / "broken").unlink()


def write_stored_values() -> None:
    """Lists the keys and JSON values that the log holds."""
    log = next((HERE / "data/store").glob("wal-*.log")).read_bytes()
    kinds = rb"apps|jobs|instances|status|nodes|sagas|subscriptions|dead"
    lines = set()
    for match in re.finditer(rb"(?s)(.)\0{3}(?=(?:" + kinds + rb")/)", log):
        key_end = match.end() + match[1][0]
        if length := re.match(rb'(?s).{6}(?={")', log[key_end:]):
            text = log[key_end + length.end() :].decode(errors="replace")
            _, end = json.JSONDecoder().raw_decode(text)
            lines.add(f"{log[match.end() : key_end].decode()} {text[:end]}\n")
    (HERE / "store.txt").write_text("".join(sorted(lines)))


def write_transcript() -> None:
    """Reads the directory, and finishes the work that it holds."""
    run("daemon", "start")
    notify = request("GET /sagas?saga=notify")["sagas"][0]["id"]
    transcript.clear()
    for path in ("/events?type=order.*", "/events/2", "/streams/order-7", "/keys", "/keys/stock"):
        request(f"GET {path}", stored=True)
    for path in ("/timers", "/subscriptions/mail/dead", "/sagas/bill.1", "/manifest"):
        request(f"GET {path}", stored=True)
    idempotent_writes()
    request("POST /events", event("1", "order.other"))
    request("POST /streams/order-7?revision=1", event("8", "order.lost"))
    request("POST /sagas/bill", {"cents": 1}, "1")
    for path in ("/sagas/bill.9", "/subscriptions/none", "/keys/none", "/v1/apps/none"):
        request(f"GET {path}")
    command("down shop")
    command("up --detach")
    request("POST /sagas/checkout.2/approve", {})
    # The state in this response depends on how far the daemon has read.
    transcript[-1] |= {"status": None, "response": {}}
    for saga in ("checkout.2", "declined.3", notify):
        assert "ended_ms" in request(f"GET /sagas/{saga}?wait=60s")
    for path in ("/subscriptions/mail", "/projections", "/addresses", "/sagas", "/v1/apps/shop"):
        request(f"GET {path}")
    for path in ("version", "health", "apps", "services", "members", "timeline?limit=1"):
        request(f"GET /v1/{path}")
    for line in (
        *("ps", "daemon status", "member list", "saga ls"),
        *("saga show bill.1", "saga show bill.9", "subscription ls", "subscription dead mail"),
        *("event ls", "event publish note", "projection ls"),
    ):
        command(f"{line} --output json")
    request("POST /subscriptions/jobs/pull", {"wait": "60s"}, stored=True)
    request("POST /subscriptions/jobs/ack", {"taken": [1]}, stored=True)
    request("POST /subscriptions/mail/dead/2", {"action": "retry"})
    command("down")
    (HERE / "transcript.jsonl").write_text("".join(json.dumps(e) + "\n" for e in transcript))


def write_pbft_member() -> None:
    names = ["n1", "n2", "n3", "n4"]
    roster = "cluster = 'golden'\n"
    for name in names:
        key, host = run("keygen", f"{name}.key").strip(), f"127.0.2.{name[1]}"
        roster += f"[member.{name}]\nkey = '{key}'\npeer = '{host}:4'\nclient = '{host}:6'\n"
    roster += f"[client.writer]\nkey = '{run('keygen', 'writer.key').strip()}'\naccess = 'write'\n"
    (SHOP / "roster.toml").write_text(roster)
    server = [SYNOD, "server", "--consensus", "pbft", "--roster", "roster.toml", "--signing-key"]
    members = [
        subprocess.Popen([*server, f"{name}.key", "--data-dir", name], env=ENV, cwd=SHOP)
        for name in names
    ]
    time.sleep(5)
    for key in ("price", "stock", "last"):
        run("kv", "put", key, "42", "--roster", "roster.toml", "--signing-key", "writer.key")
    time.sleep(2)
    for member in members:
        member.terminate()
        member.wait()
    save(SHOP / "n2", "pbft/n2")
    for name in ("roster.toml", "n2.key"):
        shutil.copy(SHOP / name, HERE / "pbft")
    alone = [*server, "n2.key", "--data-dir", "n2", "--listen-client", "127.0.0.1:2379"]
    with subprocess.Popen(alone, env=ENV, cwd=SHOP) as member:
        time.sleep(3)
        connection = http.client.HTTPConnection("127.0.0.1:2379")
        connection.request("GET", "/v1/status")
        (HERE / "pbft/status.json").write_bytes(connection.getresponse().read())
        member.kill()


for setup in ("mount -t tmpfs none /srv", "ip link set lo up", "hostname golden"):
    subprocess.run(setup.split(), check=True)
shutil.copy(sys.argv[1], SYNOD)
SHOP.mkdir()
shutil.copy(HERE / "service.py", SHOP)
write_data_directory()
write_stored_values()
write_transcript()
write_pbft_member()
