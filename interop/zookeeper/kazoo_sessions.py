"""kazoo's sessions while members and clients fail."""

import sys
import time
from typing import Any
from unittest import TestCase

from clients import Program, kazoo_client
from harness import ensemble, four_letter_word, wait_for

SESSION_TIMEOUT = 8

OWNER = """
import sys
from kazoo.client import KazooClient
client = KazooClient(sys.argv[1], int(sys.argv[2]))
client.start(120)
client.create(sys.argv[3], ephemeral=True)
print("session", client.client_id[0], client.client_id[1].hex(), flush=True)
sys.stdin.read()
"""


class Sessions(TestCase):
    def setUp(self) -> None:
        self.servers = self.enterContext(ensemble(3))
        self.leader = self.servers.leader()
        self.followers = [member for member in range(3) if member != self.leader]

    def connect(self, first: int, **options: Any) -> Any:
        hosts = self.servers.addresses[first:] + self.servers.addresses[:first]
        return self.enterContext(kazoo_client(",".join(hosts), SESSION_TIMEOUT, **options))

    def abandon(self, member: int, path: str) -> tuple[int, bytes]:
        """Kills a client that has created an ephemeral node, and returns its session's id and password."""
        command = [sys.executable, "-B", "-c", OWNER, self.servers.addresses[member], str(SESSION_TIMEOUT), path]
        with Program(command) as owner:
            _, session, password = owner.read_until("session ")[-1].split()
            owner.process.kill()
        return int(session), bytes.fromhex(password)

    def test_session_moves_with_its_ephemeral_and_watch_recipes(self) -> None:
        mover, writer = self.connect(self.followers[0]), self.connect(self.leader)
        session = mover.client_id
        states: list[str] = []
        mover.add_listener(states.append)
        mover.create("/mover", ephemeral=True)
        mover.create("/config", b"old")
        # kazoo drops plain watches with the connection, and its recipes set them again. `cli.py` tests SetWatches.
        seen: dict[str, object] = {}
        mover.DataWatch("/config", lambda value, _: seen.update(value=value))
        mover.ChildrenWatch("/config", lambda names: seen.update(names=names))
        self.servers.kill(self.followers[0])
        writer.set("/config", b"new")
        wait_for(lambda: (states, seen), (["SUSPENDED", "CONNECTED"], {"value": b"new", "names": []}))
        writer.create("/config/a")
        wait_for(lambda: seen["names"], ["a"])
        self.assertEqual((mover.client_id, mover.exists("/mover").ephemeralOwner), (session, session[0]))
        mover.stop()
        wait_for(lambda: writer.exists("/mover"), None)

    def test_leader_change_expires_only_abandoned_sessions(self) -> None:
        clients = [self.connect(member) for member in range(3)]
        sessions = [client.client_id for client in clients]
        for member, client in enumerate(clients):
            client.create(f"/live-{member}", ephemeral=True)
        self.abandon(self.leader, "/before")
        self.servers.kill(self.leader)
        self.servers.leader()
        self.servers.wait_until_ready()
        observer = self.connect(self.followers[0])
        # Once a session from after the change has expired, the others have outlived their timeouts.
        start = time.monotonic()
        expired = self.abandon(self.followers[1], "/after")
        observer.sync("/")
        wait_for(lambda: sorted(observer.get_children("/")), ["live-0", "live-1", "live-2", "zookeeper"])
        self.assertGreaterEqual(time.monotonic() - start, SESSION_TIMEOUT)
        self.assertEqual([client.client_id for client in clients], sessions)
        self.assertNotEqual(self.connect(self.followers[0], client_id=expired).client_id, expired)

    def test_leader_counts_its_followers(self) -> None:
        def followers() -> list[str]:
            lines = four_letter_word(self.servers.addresses[self.leader], "mntr").splitlines()
            return [line for line in lines if line.startswith("zk_synced_followers\t")]

        wait_for(followers, ["zk_synced_followers\t2"])
        self.servers.kill(self.followers[0])
        wait_for(followers, ["zk_synced_followers\t1"])

    def test_only_the_right_password_resumes_a_session(self) -> None:
        session, password = self.abandon(self.followers[0], "/owned")
        self.assertNotEqual(self.connect(self.leader, client_id=(session, bytes(16))).client_id[0], session)
        heir = self.connect(self.followers[1], client_id=(session, password))
        heir.sync("/")
        self.assertEqual((heir.client_id[0], heir.exists("/owned").ephemeralOwner), (session, session))
