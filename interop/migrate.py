"""Moves a running etcd to Synod with `synod migrate`, while programs write to it, and compares everything."""

import signal
import subprocess
import threading
import time
from base64 import b64encode

from cluster import Cluster, wait_until

KEYS = 20_000
WRITERS = 4
LEASES = 20

EVERYTHING = {"key": b64encode(b"\0").decode(), "range_end": b64encode(b"\0").decode()}


def text(key):
    """Keys and values as the JSON gateway takes them."""
    return b64encode(key.encode()).decode()


def put(key, value, lease=0):
    """An operation of a transaction."""
    return {"requestPut": {"key": text(key), "value": text(value), "lease": lease}}


def ask(member, path, message=None):
    """An answer that has to come."""
    return wait_until(f"{path} is answered", lambda: member.call(path, message, seconds=10))


def content(member):
    """Each key with its value and lease, in the order in which they were created."""
    kvs = ask(member, "/v3/kv/range", EVERYTHING).get("kvs", [])
    kvs.sort(key=lambda kv: int(kv["create_revision"]))
    return {kv["key"]: (kv.get("value"), kv.get("lease")) for kv in kvs}


def leases(member):
    """Each lease with the time it was granted for and its keys."""
    found = {}
    for lease in ask(member, "/v3/lease/leases").get("leases", []):
        status = ask(member, "/v3/lease/timetolive", {"ID": lease["ID"], "keys": True})
        found[lease["ID"]] = (status["grantedTTL"], sorted(status.get("keys", [])))
    return found


def write(member, number, stop, counts):
    """A program that uses the old cluster: keys come, change and go, some of them with a lease."""
    while not stop.is_set():
        turn = counts[number] = counts[number] + 1
        lease = 0
        if turn % 10 == 0:
            lease = ask(member, "/v3/lease/grant", {"TTL": 600})["ID"]
            if turn % 30 == 0:
                ask(member, "/v3/kv/put", {"key": text(f"gone/{number}"), "lease": lease})
                ask(member, "/v3/lease/revoke", {"ID": lease})
                continue
        changes = [put(f"new/{number}/{turn}", "x" * turn, lease), put(f"count/{number}", str(turn))]
        if turn > 5:
            old = {"key": text(f"new/{number}/{turn - 5}")}
            changes.append({"requestDeleteRange": old})
        ask(member, "/v3/kv/txn", {"success": changes})


def run(synod, etcd):
    """The old cluster's content, leases and locks are in the new one, at later revisions."""
    with Cluster(etcd) as old, Cluster(synod) as new:
        source, target = old.members[0], new.members[0]
        for first in range(0, KEYS, 100):
            changes = [put(f"before/{n}", f"value {n}") for n in range(first, first + 100)]
            ask(source, "/v3/kv/txn", {"success": changes})
        # Who waits for a lock: the first one has it, whatever its key is called.
        for lease in reversed(range(1000, 1000 + LEASES)):
            ask(source, "/v3/lease/grant", {"TTL": 120, "ID": lease})
            ask(source, "/v3/kv/put", {"key": text(f"lock/{lease:x}"), "lease": lease})

        stop, end, counts = threading.Event(), threading.Event(), [0] * WRITERS
        used = [source]

        def renew():
            while not end.wait(1):
                for lease in range(1000, 1000 + LEASES):
                    ask(used[-1], "/v3/lease/keepalive", {"ID": lease})

        holder = threading.Thread(target=renew)
        holder.start()
        programs = []
        for number in range(WRITERS):
            member = old.members[number % len(old.members)]
            programs.append(threading.Thread(target=write, args=(member, number, stop, counts)))
        for program in programs:
            program.start()
        said = new.folder / "migrate.log"
        addresses = old.endpoints.replace("http://", "")
        command = [synod, "migrate", f"etcd://{addresses}", "--to", target.client, "--follow"]
        with open(said, "wb") as log:
            moving = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log)
        try:
            begun = time.monotonic()
            wait_until("it is in sync", lambda: "is in sync" in said.read_text(), seconds=120)
            copied = time.monotonic() - begun
            seen = list(counts)
            wait_until("more is written", lambda: all(c > s + 50 for c, s in zip(counts, seen)))
            stop.set()
            for program in programs:
                program.join()
            moving.send_signal(signal.SIGINT)
            code = moving.wait(60)
            assert code == 0, said.read_text()
            # Still within the time that the old cluster's leases have left.
            expected, expected_leases = content(source), leases(source)
            used.append(target)
            found, found_leases = content(target), leases(target)
        finally:
            stop.set()
            end.set()
            moving.kill()
            moving.wait()
            holder.join()
        assert found == expected, set(found.items()) ^ set(expected.items())
        locks = [key for key in expected if key.startswith(text("lock/")[:6])]
        assert len(locks) == LEASES and locks == [key for key in found if key in locks], locks
        assert found_leases == expected_leases, found_leases.keys() ^ expected_leases.keys()
        newest = int(ask(source, "/v3/kv/range", EVERYTHING)["header"]["revision"])
        oldest = min(int(kv["mod_revision"]) for kv in ask(target, "/v3/kv/range", EVERYTHING)["kvs"])
        assert oldest > newest, f"{oldest} could be taken for one of the old cluster's {newest}"
    return f"{len(expected)} keys moved in {copied:.1f} s, while {sum(counts)} transactions were made"
