"""`synod migrate` from a real ZooKeeper, and backups of the tree."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import SimpleQueue
from threading import Event, Thread
from typing import Any
from unittest import TestCase

from clients import kazoo_client
from harness import SYNOD, TIMEOUT, Ensemble, RealZooKeeper, SynodCluster, wait_for
from kazoo import exceptions, security  # type: ignore[import-not-found]
from kazoo_tls import issue

# Each module has its own network namespace.
NATIVE, TLS_PORT = "127.0.0.1:7979", 2281
PASSWORD = "the-super-password"
SUPER_DIGEST = security.make_digest_acl_credential("super", PASSWORD)
SUPER_LOGIN = ["--source-user=super", "--source-password-file=password"]
PRIVATE = [security.make_digest_acl("ann", "secret", all=True)]
CONFLICT, DENIED, NOT_FOUND, UNREACHABLE, USAGE = 4, 6, 3, 5, 2


def synod(*arguments: str, code: int = 0) -> str:
    """Runs a command, checks its exit code, and returns its messages."""
    done = subprocess.run([SYNOD, *arguments], check=False, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == code, f"exit code {done.returncode}: {done.stderr}"
    assert PASSWORD not in done.stdout + done.stderr
    return done.stderr


@contextmanager
def superuser(servers: Ensemble) -> Iterator[Any]:
    with kazoo_client(servers.connect_string, auth_data=[("digest", f"super:{PASSWORD}")]) as client:
        yield client


def tree(client: Any) -> dict[str, object]:
    """Returns the data, stat and ACL of every node."""
    nodes: dict[str, object] = {}
    paths = ["/"]
    while paths:
        reads = [(path, client.get_async(path), client.get_acls_async(path)) for path in paths]
        nodes |= {path: (*data.get(), acl.get()[0]) for path, data, acl in reads}
        parents = [path for path, data, _ in reads if data.get()[1].numChildren]
        paths = [f"{path.rstrip('/')}/{name}" for path in parents for name in client.get_children(path)]
        paths = [path for path in paths if path != "/zookeeper/config"]
    return nodes


class Migration(TestCase):
    def start(self, members: int = 1, properties: dict[str, object] | None = None) -> None:
        Path("password").write_text(PASSWORD + "\n")
        flags = [f"--listen-native={NATIVE}", f"--zookeeper-super-digest={SUPER_DIGEST}"]
        self.target = self.enterContext(SynodCluster(flags=flags))
        properties = {"DigestAuthenticationProvider.superDigest": SUPER_DIGEST, **(properties or {})}
        self.source = self.enterContext(RealZooKeeper(members, properties))
        self.old = self.enterContext(superuser(self.source))

    def migrate(self, *flags: str, code: int = 0, source: str | None = None) -> str:
        source = source or f"zookeeper://{self.source.connect_string}"
        return synod("migrate", f"--from={source}", f"--to=synod://{NATIVE}", *flags, code=code)

    def assert_equal_trees(self) -> None:
        self.old.sync("/")
        with superuser(self.target) as new:
            self.assertEqual(tree(new), tree(self.old))

    def test_copies_a_tree_and_then_its_changes(self) -> None:
        self.start()
        old = self.old
        old.create("/app/config", b"1", makepath=True)
        old.set("/app/config", b"2")
        old.create("/app/null", None)
        old.create("/app/large", bytes(range(256)) * 4000)
        old.create("/app/größe/a b/c", makepath=True)
        old.create("/app/private", b"hidden", acl=PRIVATE)
        old.create("/queue")
        # The names exceed a megabyte.
        jobs = [old.create_async(f"/queue/{'job' * 150}-", sequence=True) for _ in range(2500)]
        old.delete(jobs[-1].get())
        self.assertIn("nodes: 2511 written, 0 deleted, 0 unchanged", self.migrate(*SUPER_LOGIN))
        self.assert_equal_trees()

        self.assertIn("--replace", self.migrate(*SUPER_LOGIN, code=CONFLICT))
        self.assertIn("0 written, 0 deleted", self.migrate(*SUPER_LOGIN, "--replace"))

        old.set("/app/config", b"3")
        old.set_acls("/app/null", PRIVATE)
        old.delete("/app/größe", recursive=True)
        old.delete("/app/private")
        old.create("/app/private", b"public")
        with superuser(self.target) as new:
            new.create("/queue/stray")
        summary = self.migrate(*SUPER_LOGIN, "--replace")
        self.assertIn("5 written, 4 deleted", summary)
        self.assertNotIn("changed during", summary)
        self.assert_equal_trees()
        with kazoo_client(self.target.connect_string) as new:
            self.assertEqual(new.create("/queue/", sequence=True), old.create("/queue/", sequence=True))
            self.assertRaises(exceptions.NoAuthError, new.get, "/app/null")
            new.add_auth("digest", "ann:secret")
            self.assertIsNone(new.get("/app/null")[0])

    def test_client_continues_on_synod_after_an_election(self) -> None:
        self.start(members=3)
        client = self.enterContext(kazoo_client(self.source.connect_string, command_retry={"max_tries": -1}))
        client.create("/locks/held-", ephemeral=True, sequence=True, makepath=True)
        client.create("/counter", b"1")
        self.assertIn("ephemeral nodes: 1 not copied", self.migrate())

        self.source.kill(self.source.leader())
        self.source.leader()
        before = client.retry(client.set, "/counter", b"2")
        self.assertGreater(before.mzxid, 2 << 32)
        self.migrate("--replace")
        states: SimpleQueue[str] = SimpleQueue()
        client.add_listener(states.put)
        client.set_hosts(self.target.connect_string)
        for member in list(self.source.processes):
            self.source.kill(member)
        while states.get(timeout=TIMEOUT) != "LOST":
            pass
        wait_for(lambda: client.connected, True)

        self.assertEqual(client.get("/counter"), (b"2", before))
        self.assertGreater(client.set("/counter", b"3", before.version).mzxid, before.mzxid)
        self.assertEqual(client.create("/locks/held-", ephemeral=True, sequence=True), "/locks/held-0000000001")
        self.assertEqual(client.get_children("/locks"), ["held-0000000001"])

    def test_second_run_completes_a_copy_under_writes(self) -> None:
        self.start()
        for created in [self.old.create_async(f"/{n}") for n in range(300)]:
            created.get()
        is_stopped = Event()

        def write() -> None:
            n = 0
            while not is_stopped.is_set():
                self.old.create(f"/{n % 300}/child/leaf", makepath=True)
                self.old.delete(f"/{(n + 290) % 300}", recursive=True)
                n += 1

        writer = Thread(target=write)
        writer.start()
        try:
            self.migrate()
        finally:
            is_stopped.set()
            writer.join()
        self.assertNotIn("changed during", self.migrate("--replace"))
        self.assert_equal_trees()

    def test_refuses_what_it_cannot_copy_safely(self) -> None:
        self.start(properties={"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"})
        readable = security.make_acl("world", "anyone", read=True)
        sasl = [security.make_acl("sasl", "ann", all=True)]
        for path, acl in [("/denied/a", PRIVATE), ("/masked/a", [*PRIVATE, readable]), ("/sasl/a", sasl)]:
            self.old.ensure_path(path)
            self.old.set_acls(path, acl)
        self.assertRegex(self.migrate("--prefix=/denied", code=DENIED), 'denies reading "/denied/a".*super digest')
        self.assertRegex(self.migrate("--prefix=/masked", code=DENIED), 'masks .* "/masked/a".*super digest')
        self.assertRegex(self.migrate("--prefix=/sasl", *SUPER_LOGIN, code=1), '"/sasl/a" has a "sasl" entry')
        self.migrate("--prefix=/missing", code=NOT_FOUND)
        self.migrate("--follow", code=USAGE)
        self.migrate(source=f"zookeeper://127.0.0.1:{TLS_PORT}", code=UNREACHABLE)
        self.assertIn("same cluster", self.migrate(source=f"zookeeper://{self.target.connect_string}", code=USAGE))

        self.old.create("/apps/shop/config", b"1", makepath=True)
        self.old.create("/apps/other")
        with superuser(self.target) as new:
            self.migrate("--prefix=/apps/shop")
            self.assertEqual(new.get_children("/apps"), ["shop"])
            self.assertEqual(new.get("/apps/shop/config"), self.old.get("/apps/shop/config"))
            new.create("/apps/shop/lock", ephemeral=True)
            self.assertIn("/apps/shop/lock", self.migrate("--prefix=/apps/shop", "--replace", code=CONFLICT))

    def test_reads_the_source_over_tls(self) -> None:
        issue("ca")
        leaf = ["-CA=ca.pem", "-CAkey=ca.key", "-addext=basicConstraints=CA:FALSE"]
        issue("server", *leaf, "-addext=subjectAltName=IP:127.0.0.1")
        issue("client", *leaf, "-addext=subjectAltName=IP:127.0.0.1")
        Path("store.pem").write_text(Path("server.key").read_text() + Path("server.pem").read_text())
        properties = {
            "secureClientPortAddress": "127.0.0.1",
            "secureClientPort": TLS_PORT,
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "ssl.keyStore.location": "store.pem",
            "ssl.trustStore.location": "ca.pem",
        }
        self.start(properties=properties)
        self.old.create("/app", b"1")
        tls = ["--source-cacert=ca.pem", "--source-cert=client.pem", "--source-key=client.key"]
        self.migrate(*tls, source=f"zookeepers://127.0.0.1:{TLS_PORT}")
        self.assert_equal_trees()


class Backup(TestCase):
    def test_restore_keeps_the_tree_and_ends_sessions(self) -> None:
        cluster = self.enterContext(SynodCluster(flags=[f"--zookeeper-super-digest={SUPER_DIGEST}"]))
        client = self.enterContext(superuser(cluster))
        client.create("/app/private", b"1", makepath=True)
        client.set_acls("/app/private", PRIVATE)
        client.create("/app/job-", sequence=True)
        client.create("/held", ephemeral=True)
        saved = tree(client)
        synod("snapshot", "save", "backup", f"--endpoint=http://{cluster.client_addresses[0]}")
        lost = client.set("/app/private", b"2")
        states: SimpleQueue[str] = SimpleQueue()
        client.add_listener(states.put)

        cluster.kill(0)
        data = cluster.directory / "data-0"
        data.rename(cluster.directory / "old")
        members = f"--initial-cluster=n0=http://127.0.0.1:{cluster.ports[0][1]}"
        synod(f"--data-dir={data}", "snapshot", "restore", "backup", "--name=n0", members)
        cluster.start(0)
        while states.get(timeout=TIMEOUT) != "LOST":
            pass

        with superuser(cluster) as new:
            restored = tree(new)
            # The deletion of the ephemeral node has changed the root's stat.
            del saved["/held"], saved["/"], restored["/"]
            self.assertEqual(restored, saved)
            self.assertEqual(new.create("/app/job-", sequence=True), "/app/job-0000000002")
            self.assertGreater(new.set("/app/private", b"3").mzxid, lost.mzxid)
