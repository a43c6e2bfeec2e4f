"""Machines for the runbook: namespaces on one bridge, each with its own name, /etc, /var and /run.

The process that makes them must be root and the first of a PID namespace, so that they end with it. `systemctl`,
`journalctl`, `ssh` and `sudo` are the small stand-ins beside this file; everything else is real.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
UNIT = HERE.parent.parent / "packaging/systemd/synod-server.service"
# What programs need of the real /etc.
KEPT = ["alternatives", "ld.so.cache", "nsswitch.conf", "ssl/openssl.cnf"]
FOLDERS = ["etc/cron.daily", "etc/default", "etc/ssl", "etc/systemd/system", "var/backups", "var/lib", "run", "home"]


def call(*words: object) -> None:
    """Runs a tool that must succeed."""
    subprocess.run([str(word) for word in words], check=True)


class Machines:
    """The n-th name has the address 10.0.0.n, and is also called NAME.synod.internal."""

    def __init__(self, folder: Path, programs: list[Path], names: list[str]) -> None:
        self.folder = folder
        self.addresses = {name: f"10.0.0.{number}" for number, name in enumerate(names, 1)}
        self.holders: dict[str, subprocess.Popen[bytes]] = {}
        folder.chmod(0o755)
        self.install(programs)
        call("ip", "link", "add", "hub", "up", "type", "bridge")
        for name in names:
            self.boot(name)
        self.write_hosts()

    def install(self, programs: list[Path]) -> None:
        """Copies the programs to where the user `synod` can run them."""
        (self.folder / "bin").mkdir()
        for program, name in zip(programs, ["synod", "etcdctl"], strict=False):
            shutil.copy(program, self.folder / "bin" / name)
        stand_ins = {
            "systemctl": f'exec {sys.executable} {HERE / "systemctl.py"} "$@"',
            "journalctl": "exec cat /var/journal",
            "sudo": 'user=$2; shift 2; exec setpriv --reuid "$user" --regid "$user" --clear-groups "$@"',
            "ssh": f'to={self.folder}/$1; shift; exec nsenter -t "$(cat "$to/pid")" -m -n -u --wdns="$to/home" sh -ec "$*"',
        }
        for name, script in stand_ins.items():
            (self.folder / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (self.folder / "bin" / name).chmod(0o755)

    def boot(self, name: str) -> None:
        """A machine on which the package is installed."""
        root = self.folder / name
        for own in FOLDERS:
            (root / own).mkdir(parents=True)
        for kept in (kept for kept in KEPT if Path("/etc", kept).exists()):
            call("cp", "-a", Path("/etc", kept), root / "etc" / kept)
        shutil.copy(UNIT, root / "etc/systemd/system")
        (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\nsynod:x:900:900::/var/lib/synod:/bin/false\n")
        (root / "etc/group").write_text("root:x:0:\nsynod:x:900:\n")
        mounts = "".join(f"mount --bind {root}/{own} /{own}; " for own in ["var", "run", "etc"])
        script = f"{mounts} hostname {name}; ip link set lo up; echo; exec sleep infinity"
        holder = subprocess.Popen(["unshare", "-m", "-n", "-u", "sh", "-ec", script], stdout=subprocess.PIPE)
        assert holder.stdout and holder.stdout.readline(), f"{name} does not boot"
        self.holders[name] = holder
        (root / "pid").write_text(str(holder.pid))
        call("ip", "link", "add", name, "up", "master", "hub", "type", "veth", "peer", "name", "wire", "netns", holder.pid)
        self.must(name, f"ip address add {self.addresses[name]}/8 dev wire; ip link set wire up")

    def write_hosts(self) -> None:
        """Stands for DNS."""
        lines = [f"{address} {name} {name}.synod.internal\n" for name, address in self.addresses.items()]
        for name in self.addresses:
            (self.folder / name / "etc/hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))

    def run(self, name: str, command: str, timeout: int = 120) -> tuple[int, str]:
        """Runs a command as root on a machine. Returns its exit code and what it printed."""
        environment = {"PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}", "HOME": str(self.folder / name / "home")}
        done = subprocess.run(
            [self.folder / "bin/ssh", name, command],
            check=False,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
        )
        return done.returncode, done.stdout

    def must(self, name: str, command: str) -> str:
        """The same for a command that must succeed."""
        code, printed = self.run(name, command)
        assert code == 0, f"{name}# {command[:200]}\n{printed}\n{self.journals()}"
        return printed

    def lose(self, name: str) -> None:
        """The machine is gone for good, without a word to the others."""
        call("ip", "link", "set", name, "down")
        self.must(name, "systemctl kill synod-server; rm -r /var/lib/synod")

    def move(self, name: str, address: str) -> None:
        """The machine is switched off, and comes up at another address. Its member does not run yet."""
        self.must(name, f"systemctl kill synod-server; ip address flush dev wire; ip address add {address}/8 dev wire")
        self.addresses[name] = address
        self.write_hosts()

    def journals(self) -> str:
        """The last lines of each member."""
        journals = sorted(self.folder.glob("*/var/journal"))
        return "\n".join(f"{path.parts[-3]}: {line}" for path in journals for line in path.read_text().splitlines()[-8:])
