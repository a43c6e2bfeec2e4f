"""A cluster that is set up by the commands in docs/machines, and the faults that its machines can have."""

import contextlib
import json
import os
import re
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from machines import Machines, call
from runbook import commands_in, missing

ROOT = Path(__file__).resolve().parents[2]
NODES = ["s1", "s2", "s3", "w1", "w2"]
TIMEOUT = 120
# Commands that change nothing are repeated until they print what the page shows.
READ_ONLY = re.compile(r"node ls|doctor")


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(0.3)


class Cluster(Machines):
    def __init__(self, folder: Path, synod: Path, nodes: list[str] = NODES, other: str = "laptop") -> None:
        super().__init__(folder, [synod], [*nodes, other])

    def follow(self, page: str, heading: str = "") -> None:
        """Runs the commands of a page, or of one section. TOKEN stands for the last printed token."""
        text, token = (ROOT / "docs/machines" / page).read_text(), ""
        if heading:
            text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        commands = list(commands_in(text))
        assert commands, f"{page} has no commands"
        for typed in commands:
            for name in typed.machines:
                printed = self.expect(name, typed.command.replace("TOKEN", token), typed.shown)
                token = next(iter(re.findall(r"^synod-\S{40,}$", printed, re.MULTILINE)), token)

    def expect(self, name: str, command: str, shown: list[str]) -> str:
        deadline = time.monotonic() + (TIMEOUT if READ_ONLY.search(command) else 0)
        should_fail = any(line.startswith("error") for line in shown)
        while True:
            code, printed = self.run(name, command)
            lacks = missing(shown, printed)
            if not lacks and (code != 0) == should_fail:
                return printed
            assert time.monotonic() < deadline, f"{name}# {command}\nexit {code}, without {lacks}:\n{printed}"
            time.sleep(0.5)

    def remote(self, arguments: str) -> str:
        return self.must("laptop", f"synod --context prod {arguments}")

    def nodes(self) -> dict[str, Any]:
        """Returns nothing while the servers elect a leader."""
        code, printed = self.run("laptop", "synod --context prod -q node ls --output json")
        return {} if code else {node["name"]: node for node in json.loads(printed)["nodes"]}

    def data_dir(self, name: str) -> Path:
        return self.folder / name / "home/.local/state/synod"

    def processes(self, name: str) -> list[int]:
        holder, found = self.holders[name].pid, []
        for link in Path("/proc").glob("[0-9]*/ns/uts"):
            with contextlib.suppress(OSError):
                if link.samefile(f"/proc/{holder}/ns/uts") and int(link.parts[2]) != holder:
                    found.append(int(link.parts[2]))
        return found

    def instances(self, name: str) -> dict[int, str]:
        """Returns the instance of each process that belongs to one."""
        found = {}
        for pid in self.processes(name):
            with contextlib.suppress(OSError):
                if match := re.search("SYNOD_INSTANCE=([^\0]+)", Path(f"/proc/{pid}/environ").read_text()):
                    found[pid] = match[1]
        return found

    def kill(self, name: str) -> None:
        """Suspends all processes first, so that none reacts to the end of another."""
        while pids := self.processes(name):
            for number in (signal.SIGSTOP, signal.SIGKILL):
                for pid in pids:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, number)

    def cut(self, name: str) -> None:
        """Drops all packets. The machine's own interface stays up."""
        call("ip", "link", "set", name, "nomaster")

    def reconnect(self, name: str) -> None:
        call("ip", "link", "set", name, "master", "hub")

    def lose(self, name: str) -> None:
        """Replaces the machine with an empty one, without notice to the others."""
        self.cut(name)
        self.kill(name)
        self.must(name, "synod cluster leave --force")
        shutil.rmtree(self.data_dir(name))
        self.reconnect(name)

    def journals(self) -> str:
        logs = [(name, self.data_dir(name) / "daemon.log") for name in self.addresses]
        return "\n".join(f"{name}: {line}" for name, log in logs if log.exists() for line in log.read_text().splitlines()[-8:])
