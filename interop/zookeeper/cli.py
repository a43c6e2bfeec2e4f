"""ZooKeeper's command line, `zkCli.sh`."""

import re
import shlex
import tempfile
from pathlib import Path
from unittest import TestCase

from clients import Program, kazoo_client
from harness import CLASS_PATH, CLIENTS, JVM_FLAGS, ensemble, wait_for

CONNECTED = "state:SyncConnected type:None"


class Shell(Program):
    def __init__(self, connect_string: str) -> None:
        # Debian's script takes its Java and its class path from ../libexec/zkEnv.sh.
        home = Path(tempfile.mkdtemp())
        for name in ["bin", "libexec"]:
            (home / name).mkdir()
        (home / "bin/zkCli.sh").symlink_to(CLIENTS / "debian-zookeeper/usr/share/zookeeper/bin/zkCli.sh")
        flags = " ".join([*JVM_FLAGS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"])
        (home / "libexec/zkEnv.sh").write_text(f"JAVA=java CLASSPATH={shlex.quote(CLASS_PATH)} JVMFLAGS='{flags}'")
        super().__init__([home / "bin/zkCli.sh", "-server", connect_string])
        self.read_until(CONNECTED)
        self.run("")

    def run(self, command: str) -> str:
        """Returns the command's output. The shell prints no prompt to a pipe, so `version` marks the end."""
        self.send(f"{command}\nversion")
        return "\n".join(self.read_until("ZooKeeper CLI version")[:-1]).strip()

    def next_event(self) -> str:
        """Returns the type and path of the next event of a node."""
        event = re.search(r"type:(\w+) path:(\S+)", self.read_until("type:Node")[-1])
        assert event
        return f"{event[1]} {event[2]}"


class Commands(TestCase):
    shell: Shell

    @classmethod
    def setUpClass(cls) -> None:
        cls.shell = cls.enterClassContext(Shell(cls.enterClassContext(ensemble()).connect_string))

    def check(self, *steps: tuple[str, str]) -> None:
        for command, expected in steps:
            self.assertEqual(self.shell.run(command), expected, command)

    def test_builds_lists_and_deletes_a_tree(self) -> None:
        self.check(
            ("create /tree root", "Created /tree"),
            ("create /tree", "Node already exists: /tree"),
            ("create -s /tree/n-", "Created /tree/n-0000000000"),
            ("create -e -s /tree/n-", "Created /tree/n-0000000001"),
            ("create /tree/n-0000000000/leaf", "Created /tree/n-0000000000/leaf"),
            ("get /tree/n-0000000000", "null"),
            ("ls /tree", "[n-0000000000, n-0000000001]"),
            ("ls -R /tree", "/tree\n/tree/n-0000000000\n/tree/n-0000000001\n/tree/n-0000000000/leaf"),
            ("getAllChildrenNumber /tree", "3"),
            ("getEphemerals /tree", "[/tree/n-0000000001]"),
            ("sync /tree", "Sync is OK"),
            ("delete /tree", "Node not empty: /tree"),
            ("deleteall /tree", ""),
            ("get /tree", "Node does not exist: /tree"),
        )

    def test_get_and_stat_print_the_versions(self) -> None:
        self.check(
            ("create /value one", "Created /value"),
            ("set -v 0 /value three", ""),
            ("set -v 0 /value four", "version No is not valid : /value"),
        )
        stat = self.shell.run("stat /value")
        self.check(("get -s /value", f"three\n{stat}"))
        self.assertIn("cversion = 0\ndataVersion = 1\naclVersion = 0\nephemeralOwner = 0x0\ndataLength = 5\n", stat)

    def test_containers_and_ttl_nodes_disappear(self) -> None:
        self.check(
            ("create /short", "Created /short"),
            ("create -c /short/container", "Created /short/container"),
            ("create /short/container/a", "Created /short/container/a"),
            ("create -c /short/unused", "Created /short/unused"),
            ("create -t 100 /short/ttl", "Created /short/ttl"),
            ("create -t 3600000 /short/hour", "Created /short/hour"),
            ("delete /short/container/a", ""),
        )
        wait_for(lambda: self.shell.run("ls /short"), "[hour, unused]")

    def test_acl_admits_the_authenticated_user(self) -> None:
        digest = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E="
        self.check(
            ("create /private text", "Created /private"),
            ("getAcl /private", "'world,'anyone\n: cdrwa"),
            (f"setAcl /private digest:{digest}:ra", ""),
            ("get /private", "Insufficient permission : /private"),
            ("whoami", "Auth scheme: User\nip: 127.0.0.1"),
            ("addauth digest alice:secret", ""),
            ("get /private", "text"),
            ("getAcl /private", f"'digest,'{digest}\n: ra"),
            ("set /private other", "Insufficient permission : /private"),
        )
        self.assertCountEqual(self.shell.run("whoami").splitlines()[1:], ["ip: 127.0.0.1", "digest: alice"])

    def test_config_is_readable_and_reconfig_is_refused(self) -> None:
        self.assertIn("dataVersion = ", self.shell.run("config -s"))
        self.check(("reconfig -remove 1", "KeeperErrorCode = Reconfig is disabled"))


class Watches(TestCase):
    """The Java client sends its watches to the member that it reconnects to."""

    def setUp(self) -> None:
        self.servers = self.enterContext(ensemble(3))
        leader = self.servers.leader()
        self.first, self.second = (member for member in range(3) if member != leader)
        self.writer = self.enterContext(kazoo_client(self.servers.addresses[leader]))
        for path in ["/data", "/deleted", "/parent", "/tree"]:
            self.writer.create(path)

    def test_watches_move_to_another_member(self) -> None:
        self.servers.kill(self.second)
        shell = self.enterContext(Shell(",".join(self.servers.addresses[i] for i in (self.first, self.second))))
        for command in ["get -w /data", "addWatch -m PERSISTENT /parent", "addWatch -m PERSISTENT_RECURSIVE /tree"]:
            shell.run(command)
        self.writer.create("/tree/a")
        self.assertEqual(shell.next_event(), "NodeCreated /tree/a")
        self.servers.start(self.second)
        self.servers.wait_until_ready()
        self.servers.kill(self.first)
        shell.read_until(CONNECTED)
        # This response follows the one to SetWatches.
        self.assertEqual(shell.run("sync /"), "Sync is OK")
        for _ in range(2):
            self.writer.set("/data", b"")
            self.writer.set("/parent", b"")
        self.writer.create("/tree/a/b")
        expected = ["NodeDataChanged /data", *["NodeDataChanged /parent"] * 2, "NodeCreated /tree/a/b"]
        self.assertEqual([shell.next_event() for _ in expected], expected)

    def test_watches_report_changes_from_while_the_client_was_disconnected(self) -> None:
        shell = self.enterContext(Shell(self.servers.addresses[self.first]))
        for command in ["get -w /data", "get -w /deleted", "ls -w /parent", "stat -w /created"]:
            shell.run(command)
        self.servers.kill(self.first)
        self.writer.set("/data", b"")
        self.writer.delete("/deleted")
        self.writer.create("/parent/a")
        self.writer.create("/created")
        self.servers.start(self.first)
        expected = ["NodeDataChanged /data", "NodeDeleted /deleted", "NodeCreated /created"]
        expected.append("NodeChildrenChanged /parent")
        self.assertCountEqual([shell.next_event() for _ in expected], expected)
