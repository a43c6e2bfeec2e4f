"""The pages of docs/operate/runbook, typed as they stand into machines that are namespaces.

    python3 interop/runbook.py target/release/synod ETCDCTL [PAGE]

Each page begins with the cluster of set-up.md and 100 acknowledged keys. Then its bad day comes, and its commands run.
Each must print the lines that the page shows; numbers and ids may differ, and `...` stands for any text. In the end
the members that should be left have the keys that should be left, and the doctor has no complaint.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from client import output_of
from machines import Machines

PAGES = Path(__file__).resolve().parent.parent / "docs/operate/runbook"
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
FIRST, OTHERS = ["n1", "n2", "n3"], ["n4", "n5", "n6"]
# Commands that change nothing. They are repeated until they print what the page shows, as a person would.
LOOKS = re.compile(r"doctor|member list|journalctl|alarm list")
PATIENCE = 60


@dataclass
class Typed:
    """A command of a page, the machines that it is for, and what it prints."""

    machines: list[str]
    command: str
    shown: list[str] = field(default_factory=list)


def commands_in(text: str) -> Iterator[Typed]:
    """`n1,n2# ` begins a command, which a backslash or an open here-document continues."""
    for block in re.findall(r"^```console\n(.*?)^```", text, re.DOTALL | re.MULTILINE):
        all_typed: list[Typed] = []
        for line in block.splitlines():
            last = all_typed[-1].command if all_typed else ""
            if last.endswith("\\") or ("<<" in last and not last.endswith("\nEOF")):
                all_typed[-1].command += "\n" + line
            elif prompt := re.fullmatch(r"([a-z0-9,]+)# (.*)", line):
                all_typed.append(Typed(prompt[1].split(","), prompt[2]))
            else:
                all_typed[-1].shown.append(line)
        yield from all_typed


def missing(shown: list[str], printed: str) -> list[str]:
    """The lines of a page that were not printed. A page may break a long line."""

    def plain(text: str) -> str:
        return " ".join(re.sub(r"\b[0-9a-f]{12,}\b|\b[0-9]+(?![.0-9]*:2)", "0", text).split())

    return [line for line in shown if not re.search(".*".join(map(re.escape, map(plain, line.split("...")))), plain(printed))]


def follow(machines: Machines, page: str) -> None:
    """Types the commands of a page."""
    for typed in commands_in((PAGES / f"{page}.md").read_text()):
        for name in typed.machines:
            deadline = time.monotonic() + (PATIENCE if LOOKS.search(typed.command) else 0)
            while True:
                code, printed = machines.run(name, typed.command)
                may_fail = any(re.match(r"error|Error|Job for|\S+ +bad ", line) for line in typed.shown)
                lacks = missing(typed.shown, printed)
                if not lacks and (code == 0 or may_fail):
                    break
                told = f"{page}.md: {name}# {typed.command}\nexit {code}, without {lacks}:\n{printed}"
                assert time.monotonic() < deadline, f"{told}\n{machines.journals()}"
                time.sleep(0.5)


def etcdctl(machines: Machines, member: str, arguments: str) -> str:
    """As a client on the operator's machine."""
    tls = "--cacert ca.pem --cert client.pem --key client.key --command-timeout 20s"
    return machines.must("admin", f"etcdctl --endpoints https://{member}.synod.internal:2379 {tls} {arguments}")


def put(machines: Machines, prefix: str) -> None:
    """Writes 100 keys through n1."""
    lines = "".join(f"put {prefix}/{number} value\\n" for number in range(100))
    machines.must("admin", f"printf '\\n{lines}\\n\\n' > transaction")
    etcdctl(machines, "n1", "txn < transaction")


def lost_member(machines: Machines) -> tuple[list[str], int]:
    """The member that began the cluster, too, may be the one."""
    machines.lose("n1")
    return ["n2", "n3", "n4"], 100


def lost_quorum(machines: Machines) -> tuple[list[str], int]:
    """Half of the keys are in no backup and no snapshot, only in the log."""
    machines.must("n1", "/etc/cron.daily/synod-backup")
    put(machines, "later")
    # Somebody was too hasty. That is refused, and the next start is an ordinary one.
    hasty = "systemctl stop synod-server; echo ONCE=--force-new-cluster > /run/synod-server; systemctl start synod-server"
    assert machines.run("n1", hasty)[0] != 0, "a cluster with a quorum was forced"
    machines.must("n1", "systemctl start synod-server")
    machines.lose("n2")
    machines.lose("n3")
    return ["n1", "n4", "n5"], 200


def lost_cluster(machines: Machines) -> tuple[list[str], int]:
    """What was written after the backup is gone."""
    machines.must("n1", "/etc/cron.daily/synod-backup")
    machines.must("admin", "ssh n1 'cat /var/backups/synod/*' > backup")
    put(machines, "later")
    for name in FIRST:
        machines.lose(name)
    return OTHERS, 100


def old_copy(machines: Machines) -> tuple[list[str], int]:
    """The directory of n2 is put back as it was before half of the keys."""
    machines.must("n2", "systemctl stop synod-server; cp -a /var/lib/synod copy; systemctl start synod-server")
    machines.must("n3", "systemctl stop synod-server")
    put(machines, "later")
    machines.must("n3", "systemctl start synod-server")
    machines.must("n2", "systemctl stop synod-server; rm -r /var/lib/synod; cp -a copy /var/lib/synod")
    machines.must("n2", "systemctl start --no-block synod-server")
    return FIRST, 200


def diverged(machines: Machines) -> tuple[list[str], int]:
    """Two quorums start from the same copies and write different keys in the same term."""

    def write_from_copies(names: list[str], prefix: str, count: int) -> str:
        """Returns the term of the writes."""
        for name in FIRST:
            machines.must(name, "systemctl kill synod-server")
        for name in names:
            machines.must(name, "rm -r /var/lib/synod; cp -a copy /var/lib/synod; echo ONCE=--moved > /run/synod-server")
            machines.must(name, "systemctl start --no-block synod-server; rm /run/synod-server")
        for number in range(count):
            etcdctl(machines, names[0], f"--dial-timeout 20s put {prefix}/{number} value")
        return str(re.findall(r'"raftTerm":(\d+)', etcdctl(machines, names[0], "endpoint status -w json"))[0])

    for name in FIRST:
        etcdctl(machines, name, "get first/0")  # A linearizable read waits for the whole log.
    for name in FIRST:
        machines.must(name, "systemctl kill synod-server")
    for name in FIRST:
        machines.must(name, "cp -a /var/lib/synod copy")
    # A split vote makes the terms differ.
    assert any(write_from_copies(["n1", "n2"], "lost", 1) == write_from_copies(["n2", "n3"], "later", 10) for _ in range(5))
    machines.must("n1", "systemctl start --no-block synod-server")
    return FIRST, 110


def new_address(machines: Machines) -> tuple[list[str], int]:
    """One machine has moved."""
    machines.move("n3", "10.0.0.13")
    return FIRST, 100


def new_network(machines: Machines) -> tuple[list[str], int]:
    """All have moved at once."""
    for number, name in enumerate(FIRST, 1):
        machines.move(name, f"10.1.0.{number}")
    return FIRST, 100


def certificates(_: Machines) -> tuple[list[str], int]:
    """Nothing has happened yet."""
    return FIRST, 100


def no_space(machines: Machines) -> tuple[list[str], int]:
    """A program has filled a small quota."""
    for name in FIRST:
        machines.must(name, "sed -i 's/--quota 2GiB/--quota 4MiB/' /etc/default/synod-server")
        machines.must(name, "systemctl restart synod-server")
    tls = "--endpoints https://n1.synod.internal:2379 --cacert ca.pem --cert client.pem --key client.key"
    fill = f"for n in $(seq 40); do head -c 500000 /dev/zero | etcdctl {tls} put cache/$n || break; done"
    assert "space exceeded" in machines.must("admin", fill)
    return FIRST, 100


# What happens before each page, the members in the end, and how many keys they have.
DAYS: dict[str, Callable[[Machines], tuple[list[str], int]]] = {
    day.__name__.replace("_", "-"): day
    for day in [lost_member, lost_quorum, lost_cluster, old_copy, diverged, new_address, new_network, certificates, no_space]
}


def live_through(machines: Machines, page: str) -> None:
    """One page, from the set-up to the check."""
    follow(machines, "set-up")
    put(machines, "first")
    members, count = DAYS[page](machines)
    follow(machines, page)
    for name in members:
        keys = etcdctl(machines, name, "get '' --prefix --keys-only").split()
        assert len(keys) == count, f"{name} has {len(keys)} keys, and not {count}"
    etcdctl(machines, members[0], "put after value")
    machines.must(members[0], "synod --data-dir /var/lib/synod doctor")


def run(synod: Path, etcdctl_program: Path, pages: list[str] | None = None) -> str:
    """Each page in a process and on a network of its own."""
    assert {page.stem for page in PAGES.glob("*.md")} == {"set-up", *DAYS}, "each page needs its day in DAYS"
    if os.geteuid() != 0 or subprocess.run([*NAMESPACES, "true"], check=False).returncode != 0:
        return "SKIPPED: it needs root, and namespaces"
    for page in pages or DAYS:
        with tempfile.TemporaryDirectory() as folder:
            command = [*NAMESPACES, sys.executable, __file__, "--within", synod, etcdctl_program, folder, page]
            output_of(command, os.environ, 600)
    return f"{len(pages or DAYS)} bad days"


if __name__ == "__main__":
    if sys.argv[1] == "--within":
        *programs, own_folder = map(Path, sys.argv[2:5])
        live_through(Machines(own_folder, programs, [*FIRST, *OTHERS, "admin"]), sys.argv[5])
    else:
        print(run(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), sys.argv[3:]))
