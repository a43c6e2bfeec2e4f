"""Two PostgreSQL servers under Patroni, which keeps its state in Synod as if it were etcd.

Patroni speaks etcd's JSON gateway: it holds a lease, writes the leader's key by transaction, and watches.
Both leaders are killed, first Synod's, then PostgreSQL's.
"""

import json
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

from cluster import Cluster, free_ports, wait_until

PATRONI = Path("/usr/bin/patroni")
# Seconds after which Patroni gives up a leader that does not renew its lease; 20 is the least it takes.
TTL = 20
# PostgreSQL refuses to run as root.
USER = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]


def postgres_bin():
    """Where Debian puts the newest PostgreSQL."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    return found[-1] if found else Path("/usr/lib/postgresql/*/bin")


def needs():
    """The files without which there is nothing to run."""
    return [PATRONI, postgres_bin() / "postgres"]


class Node:
    """One Patroni with its PostgreSQL."""

    def __init__(self, folder, name, store):
        self.name, self.data, self.log = name, folder / name, folder / f"{name}.log"
        self.port, self.api = free_ports(2)
        self.config = folder / f"{name}.json"
        self.process = None
        access = ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"]
        config = {
            "scope": "shop",
            "name": name,
            **store,
            "restapi": {"listen": f"127.0.0.1:{self.api}", "connect_address": f"127.0.0.1:{self.api}"},
            "bootstrap": {
                "dcs": {"ttl": TTL, "loop_wait": 1, "retry_timeout": 8},
                "initdb": [{"encoding": "UTF8"}, "data-checksums", {"auth": "trust"}],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": f"127.0.0.1:{self.port}",
                "data_dir": str(self.data),
                "bin_dir": str(postgres_bin()),
                "pgpass": str(folder / f"{name}.pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "postgres"},
                },
                "parameters": {"unix_socket_directories": str(folder)},
                "pg_hba": access,
                "use_pg_rewind": True,
                "remove_data_directory_on_diverged_timelines": True,
            },
        }
        # JSON is YAML, too.
        self.config.write_text(json.dumps(config, indent=2))

    def start(self):
        """Starts Patroni, which starts PostgreSQL."""
        command = [*(USER if os.geteuid() == 0 else []), PATRONI, self.config]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                command, cwd=self.data.parent, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def role(self):
        """`primary`, `replica` when it streams, or None."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.api}/patroni", timeout=2) as answer:
                status = json.load(answer)
        except (OSError, ValueError):
            return None
        if status.get("state") != "running":
            return None
        return "primary" if status["role"] in ("master", "primary") else status["role"]

    def sql(self, statement):
        """The rows that a statement gives, as text."""
        address = ["-h", "127.0.0.1", "-p", str(self.port), "-U", "postgres", "-d", "postgres"]
        command = [postgres_bin() / "psql", "-X", "-A", "-t", "-q", *address, "-c", statement]
        done = subprocess.run(
            command,
            check=False,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=30,
        )
        if done.returncode != 0:
            raise AssertionError(f"{self.name}: {statement}: {done.stderr}")
        return done.stdout.strip()

    def kill(self):
        """Both processes at once, as when the machine is gone."""
        self.process.kill()
        self.process.wait()
        pid_file = self.data / "postmaster.pid"
        if pid_file.exists():
            postgres = int(pid_file.read_text().split()[0])
            try:
                os.kill(postgres, signal.SIGKILL)
            except ProcessLookupError:
                return
            wait_until("PostgreSQL has ended", lambda: not Path(f"/proc/{postgres}").exists())


def run(synod):
    """Runs the pair on etcd's API."""
    with Cluster(synod) as cluster:
        hosts = [member.client.removeprefix("http://") for member in cluster.members]
        return run_pair([{"etcd3": {"hosts": hosts}}] * 2, lambda: cluster.leader().kill())


def run_pair(stores, kill_leader, final_check=lambda: None):
    """Forms the pair, kills one leader after the other, and writes all the time.

    `stores` has, for each Patroni, the section of its configuration that names the store.
    """
    folder = Path(tempfile.mkdtemp(prefix="interop-patroni-"))
    nodes = [Node(folder, name, store) for name, store in zip(("alice", "bob"), stores, strict=True)]
    if os.geteuid() == 0:
        owner = pwd.getpwnam("postgres")
        for each in [folder, *folder.iterdir()]:
            os.chown(each, owner.pw_uid, owner.pw_gid)
    try:
        summary = fail_over(kill_leader, *nodes)
        final_check()
        return summary
    except Exception as error:
        logs = [line for node in nodes for line in tail(node.log)]
        raise AssertionError("\n".join([repr(error), *logs])) from error
    finally:
        for node in nodes:
            if node.process:
                node.kill()
        shutil.rmtree(folder)


def fail_over(kill_leader, alice, bob):
    """What is to happen."""
    alice.start()
    wait_until("the first is primary", lambda: alice.role() == "primary", 90)
    bob.start()
    wait_until("the second is its replica", lambda: bob.role() == "replica", 90)
    alice.sql("create table sale (id serial primary key)")

    kill_leader()
    # Longer than the lease holds: somebody else must have taken Patroni's renewals.
    sales, end = 0, time.monotonic() + TTL + 2
    while time.monotonic() < end:
        alice.sql("insert into sale default values")
        sales += 1
        time.sleep(0.1)
    if alice.role() != "primary" or bob.role() != "replica":
        raise AssertionError("PostgreSQL changed its primary because Synod changed its leader")

    def has_all():
        return bob.sql("select count(*) from sale") == str(sales)

    wait_until("the replica has all rows", has_all)
    start = time.monotonic()
    alice.kill()
    wait_until("the second is primary", lambda: bob.role() == "primary", 60)
    took = time.monotonic() - start
    if bob.sql("insert into sale default values; select count(*) from sale") != str(sales + 1):
        raise AssertionError("rows were lost")
    alice.start()
    wait_until("the first came back as a replica", lambda: alice.role() == "replica", 90)
    return (
        f"no write of {sales} failed when Synod's leader was killed; "
        f"PostgreSQL's took {took:.0f} s to be replaced, with a lease of {TTL} s"
    )


def tail(log):
    """The end of what a node printed."""
    return [f"-- {log.name}", *log.read_text(errors="replace").splitlines()[-30:]] if log.exists() else []
