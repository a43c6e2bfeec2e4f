"""kazoo's calls and recipes, from two clients on different members."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from threading import Event, Thread
from typing import Any
from unittest import TestCase

from clients import kazoo_client
from harness import TIMEOUT, Ensemble, ensemble, wait_for
from kazoo import exceptions, security  # type: ignore[import-not-found]
from kazoo.recipe.cache import TreeCache  # type: ignore[import-not-found]


class Api(TestCase):
    servers: Ensemble

    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(ensemble(3))

    def setUp(self) -> None:
        self.root = "/" + self.id().rpartition(".")[2]
        with kazoo_client(self.servers.addresses[0]) as client:
            client.create(self.root)
        self.alice, self.bob = self.connect(0), self.connect(1)

    def connect(self, member: int, **options: Any) -> Any:
        """Returns a client whose root is this test's node."""
        return self.enterContext(kazoo_client(self.servers.addresses[member % 3] + self.root, **options))

    def test_stat_follows_writes(self) -> None:
        path, created = self.alice.create("/a", b"one", include_data=True)
        self.assertEqual((path, created.version, created.dataLength, created.ephemeralOwner), ("/a", 0, 3, 0))
        self.assertEqual((created.mzxid, created.pzxid, created.mtime), (created.czxid, created.czxid, created.ctime))
        self.assertAlmostEqual(created.created, time.time(), delta=TIMEOUT)
        changed = self.alice.set("/a", b"\0\xff", version=0)
        self.assertGreater(changed.mzxid, created.mzxid)
        self.assertEqual(changed, created._replace(mzxid=changed.mzxid, mtime=changed.mtime, version=1, dataLength=2))
        _, child = self.alice.create("/a/b", include_data=True)
        parent = changed._replace(pzxid=child.czxid, cversion=1, numChildren=1)
        self.bob.sync("/a")
        self.assertEqual(self.bob.get("/a"), (b"\0\xff", parent))
        self.assertEqual(self.bob.get_children("/a", include_data=True), (["b"], parent))
        self.bob.delete("/a/b", version=0)
        self.assertEqual(self.bob.exists("/a").cversion, 2)
        self.bob.delete("/a", version=1)
        self.assertIsNone(self.bob.exists("/a"))

    def test_null_empty_and_large_values_round_trip(self) -> None:
        for value in [None, b"", bytes(range(250)) * 4000]:
            self.assertEqual(self.alice.get(self.alice.create("/値-", value, sequence=True))[0], value)

    def test_failed_calls_return_their_errors(self) -> None:
        client = self.alice
        client.create("/a/b", makepath=True)
        client.create("/e", ephemeral=True)
        self.assertRaises(exceptions.NodeExistsError, client.create, "/a")
        self.assertRaises(exceptions.NoNodeError, client.create, "/missing/a")
        self.assertRaises(exceptions.NoChildrenForEphemeralsError, client.create, "/e/a")
        self.assertRaises(exceptions.NotEmptyError, client.delete, "/a")
        self.assertRaises(exceptions.BadVersionError, client.set, "/a", b"", version=1)
        self.assertRaises(exceptions.BadVersionError, client.delete, "/a/b", version=1)
        for call in [client.get, client.get_children, client.get_acls, client.delete]:
            self.assertRaises(exceptions.NoNodeError, call, "/missing")

    def test_pipelined_requests_apply_in_order(self) -> None:
        pending = [
            (self.alice.create_async("/n-", sequence=True), self.alice.exists_async("/")) for _ in range(200)
        ]
        actual = [(created.get(TIMEOUT), stat.get(TIMEOUT).numChildren) for created, stat in pending]
        self.assertEqual(actual, [(f"/n-{n:010}", n + 1) for n in range(200)])

    def test_multi_applies_everything_at_one_zxid(self) -> None:
        self.alice.create("/old")
        with self.alice.transaction() as multi:
            multi.create("/a")
            multi.create("/a/n-", sequence=True)
            multi.set_data("/a", b"new", version=0)
            multi.check("/a", 1)
            multi.delete("/old")
        self.assertEqual(self.alice.get_children("/"), ["a"])
        value, stat = self.alice.get("/a")
        self.assertEqual(value, b"new")
        self.assertEqual({stat.mzxid, stat.pzxid, self.alice.exists("/a/n-0000000000").czxid}, {stat.czxid})

    def test_failed_multi_applies_nothing(self) -> None:
        multi = self.alice.transaction()
        multi.create("/a")
        multi.check("/a", 1)
        multi.create("/b")
        expected = [exceptions.RolledBackError, exceptions.BadVersionError, exceptions.RuntimeInconsistency]
        self.assertEqual([type(result) for result in multi.commit()], expected)
        self.assertEqual(self.alice.get_children("/"), [])

    def test_watches_report_writes_on_another_member(self) -> None:
        events: SimpleQueue[Any] = SimpleQueue()
        steps: list[tuple[Any, Callable[[], object], str]] = [
            (self.bob.exists, lambda: self.alice.create("/a"), "CREATED"),
            (self.bob.get, lambda: self.alice.set("/a", b"new"), "CHANGED"),
            (self.bob.get_children, lambda: self.alice.create("/a/b"), "CHILD"),
            (self.bob.get_children, lambda: self.alice.delete("/a/b"), "CHILD"),
            (self.bob.get, lambda: self.alice.delete("/a"), "DELETED"),
        ]
        for watch, write, kind in steps:
            watch("/a", watch=events.put)
            write()
            self.assertEqual(events.get(timeout=TIMEOUT), (kind, "CONNECTED", "/a"))

    def test_closing_a_session_deletes_its_ephemerals(self) -> None:
        self.alice.create("/a", ephemeral=True)
        self.bob.sync("/")
        events: SimpleQueue[Any] = SimpleQueue()
        self.assertEqual(self.bob.exists("/a", watch=events.put).ephemeralOwner, self.alice.client_id[0])
        self.alice.stop()
        self.assertEqual(events.get(timeout=TIMEOUT).type, "DELETED")

    def test_digest_acl_grants_only_its_permissions(self) -> None:
        owner = security.make_digest_acl("alice", "secret", all=True)
        reader = security.make_digest_acl("bob", "hunter2", read=True)
        self.alice.add_auth("digest", "alice:secret")
        self.alice.create("/a", b"private", acl=security.CREATOR_ALL_ACL)
        self.assertEqual(self.alice.get_acls("/a")[0], [owner])
        self.assertEqual(self.alice.set_acls("/a", [owner, reader], version=0).aversion, 1)
        self.alice.create("/a/b")
        self.bob.sync("/")
        self.bob.add_auth("digest", "bob:wrong")
        self.assertRaises(exceptions.NoAuthError, self.bob.get, "/a")
        self.bob.add_auth("digest", "bob:hunter2")
        self.assertEqual(self.bob.get("/a")[0], b"private")
        self.assertRaises(exceptions.NoAuthError, self.bob.set, "/a", b"")
        self.assertRaises(exceptions.NoAuthError, self.bob.create, "/a/c")
        self.assertRaises(exceptions.NoAuthError, self.bob.delete, "/a/b")
        self.assertRaises(exceptions.NoAuthError, self.bob.set_acls, "/a", security.OPEN_ACL_UNSAFE)
        self.connect(2, auth_data=[("digest", "alice:secret")]).delete("/a/b")

    def test_invalid_authentication_is_refused(self) -> None:
        self.assertRaises(exceptions.InvalidACLError, self.alice.create, "/a", acl=security.CREATOR_ALL_ACL)
        self.assertRaises(exceptions.AuthFailedError, self.bob.add_auth, "unknown", "bob")

    def test_server_version_is_3_9(self) -> None:
        self.assertEqual(self.alice.server_version()[:2], (3, 9))

    def test_lock_serializes_increments(self) -> None:
        def increment(client: Any) -> None:
            for _ in range(10):
                with client.Lock("/lock"):
                    client.set("/count", b"%d" % (int(client.get("/count")[0]) + 1))

        self.alice.create("/count", b"0")
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(increment, [self.connect(member) for member in range(4)]))
        self.alice.sync("/")
        self.assertEqual(self.alice.get("/count")[0], b"40")

    def test_election_passes_to_the_next_contender(self) -> None:
        leaders: SimpleQueue[str] = SimpleQueue()
        resign = Event()

        def lead(name: str) -> None:
            leaders.put(name)
            resign.wait()

        Thread(target=self.alice.Election("/election", "alice").run, args=(lead, "alice"), daemon=True).start()
        self.assertEqual(leaders.get(timeout=TIMEOUT), "alice")
        second = Thread(target=self.bob.Election("/election", "bob").run, args=(lead, "bob"), daemon=True)
        second.start()
        wait_for(self.alice.Election("/election").contenders, ["alice", "bob"])
        self.assertTrue(leaders.empty())
        resign.set()
        self.assertEqual(leaders.get(timeout=TIMEOUT), "bob")
        second.join()

    def test_data_and_children_watches_follow_changes(self) -> None:
        values: list[bytes | None] = []
        children: list[set[str]] = []
        self.bob.DataWatch("/a", lambda value, _: values.append(value))
        self.bob.ChildrenWatch("/", lambda names: children.append(set(names)))
        self.alice.create("/a", b"1")
        wait_for(lambda: (values[-1], children[-1]), (b"1", {"a"}))
        self.alice.set("/a", b"2")
        self.alice.create("/b")
        wait_for(lambda: (values[-1], children[-1]), (b"2", {"a", "b"}))
        self.alice.delete("/a")
        wait_for(lambda: (values, children[-1]), ([None, b"1", b"2", None], {"b"}))

    def test_tree_cache_follows_a_subtree(self) -> None:
        self.alice.create("/tree/a/b", b"1", makepath=True)
        cache = TreeCache(self.bob, "/tree")
        cache.start()
        self.addCleanup(cache.close)

        def value(path: str) -> object:
            return getattr(cache.get_data(path), "data", None)

        wait_for(lambda: value("/tree/a/b"), b"1")
        self.alice.set("/tree/a/b", b"2")
        self.alice.create("/tree/c/d", b"3", makepath=True)
        wait_for(lambda: (value("/tree/a/b"), value("/tree/c/d")), (b"2", b"3"))
        self.alice.delete("/tree/a", recursive=True)
        wait_for(lambda: cache.get_children("/tree"), {"c"})
