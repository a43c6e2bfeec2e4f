"""PostgreSQL and Redis under constant writes, replaced by `synod restart` again and again.

Each owns its data directory. Clients write through the service's stable address, and connect anew whenever
their connection ends. In the end every write that was acknowledged must be there.

`synod test` runs this file again as its command, with the service's address in the environment.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from patroni_failover import USER, postgres_bin

RESTARTS = 20
WRITERS = 4
# Seconds for whatever is waited for; only a failure needs them.
PATIENCE = 60


class Client(Protocol):
    """A connection to the database. Each call raises OSError when the connection has ended."""

    def add(self, number: int) -> None:
        """Returns when the number is acknowledged."""

    def numbers(self) -> set[int]:
        """All that are there."""

    def close(self) -> None:
        """Gives the connection up."""


class Redis:
    """A connection that speaks the protocol's inline form."""

    def __init__(self, host: str, port: str) -> None:
        self.socket = socket.create_connection((host, int(port)), PATIENCE)
        self.lines = self.socket.makefile("rb")

    def ask(self, command: str) -> str:
        """The first line of the answer."""
        self.socket.sendall(f"{command}\r\n".encode())
        return self.line()

    def line(self) -> str:
        """The next line, which errors and ended connections have none of."""
        line = self.lines.readline().decode()
        if not line.endswith("\r\n") or line.startswith("-"):
            raise OSError(f"no answer but {line!r}")
        return line.strip()

    def add(self, number: int) -> None:
        if self.ask(f"SADD numbers {number}") != ":1":
            raise AssertionError(f"{number} was there before")

    def numbers(self) -> set[int]:
        count = int(self.ask("SMEMBERS numbers").removeprefix("*"))
        # Each comes behind its length.
        return {int([self.line(), self.line()][1]) for _ in range(count)}

    def close(self) -> None:
        self.lines.close()
        self.socket.close()


class Postgres:
    """A psql that is handed one statement after the other."""

    def __init__(self, host: str, port: str) -> None:
        address = ["-h", host, "-p", port, "-U", "postgres", "-d", "postgres"]
        command = [postgres_bin() / "psql", "-X", "-A", "-t", "-q", "-v", "ON_ERROR_STOP=1", *address]
        self.psql = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            env=os.environ | {"PGCONNECT_TIMEOUT": str(PATIENCE)},
        )

    def ask(self, statement: str) -> list[str]:
        """The rows of the answer."""
        assert self.psql.stdin
        assert self.psql.stdout
        self.psql.stdin.write(f"{statement}; select 'end';\n")
        self.psql.stdin.flush()
        rows = []
        while (line := self.psql.stdout.readline()) != "end\n":
            if not line:
                raise OSError("the connection has ended")
            rows.append(line.strip())
        return rows

    def add(self, number: int) -> None:
        self.ask(f"insert into writes values ({number})")

    def numbers(self) -> set[int]:
        return {int(row) for row in self.ask("select number from writes")}

    def close(self) -> None:
        self.psql.kill()
        self.psql.communicate()


class Writer(threading.Thread):
    """Writes one number after the other, each once, and keeps those that were acknowledged."""

    def __init__(self, connect: Callable[[], Client], first: int) -> None:
        super().__init__(daemon=True)
        self.connect, self.next = connect, first
        self.acknowledged: list[int] = []
        self.reconnects = 0
        self.is_over = threading.Event()

    def run(self) -> None:
        client: Client | None = None
        while not self.is_over.is_set():
            number, self.next = self.next, self.next + WRITERS
            try:
                client = client or self.connect()
                client.add(number)
                self.acknowledged.append(number)
            except OSError:
                self.reconnects += 1
                if client:
                    client.close()
                client = None
                time.sleep(0.01)
        if client:
            client.close()


def wait_for_writes(writers: list[Writer]) -> None:
    """Returns when each of them has had one more write acknowledged."""
    before = [len(writer.acknowledged) for writer in writers]
    give_up = time.monotonic() + PATIENCE
    while any(len(writer.acknowledged) <= count for writer, count in zip(writers, before, strict=True)):
        if time.monotonic() > give_up:
            raise AssertionError("clients do not come back")
        time.sleep(0.01)


def load(synod: str, kind: str) -> None:
    """Writes while the service is restarted, and says how it went."""
    host, port = os.environ["DB_HOST"], os.environ["DB_PORT"]

    def connect() -> Client:
        return Postgres(host, port) if kind == "postgresql" else Redis(host, port)

    if kind == "postgresql":
        Postgres(host, port).ask("create table writes (number bigint primary key)")
    writers = [Writer(connect, first) for first in range(WRITERS)]
    for writer in writers:
        writer.start()
    for _ in range(RESTARTS):
        wait_for_writes(writers)
        subprocess.run([synod, "restart", "db", "--quiet"], check=True)
    wait_for_writes(writers)
    for writer in writers:
        writer.is_over.set()
        writer.join(PATIENCE)
    acknowledged = {number for writer in writers for number in writer.acknowledged}
    lost = acknowledged - connect().numbers()
    if lost:
        raise AssertionError(f"{len(lost)} of {len(acknowledged)} acknowledged writes are lost")
    reconnects = sum(writer.reconnects for writer in writers)
    print(
        f"all {len(acknowledged)} acknowledged writes are there after {RESTARTS} restarts; "
        f"clients connected anew {reconnects} times"
    )


def manifest(kind: str) -> str:
    """The database as an app."""
    if kind == "redis":
        return """
            app = "restarts"
            [service.db]
            run = ["sh", "-c", "exec redis-server --port $PORT --appendonly yes --save '' --dir $SYNOD_DATA"]
            data = "data"
            ports.db = { proto = "tcp" }
        """
    user = " ".join(USER) if os.geteuid() == 0 else ""
    own = 'chown postgres "$SYNOD_DATA" &&' if user else ""
    return f"""
        app = "restarts"
        [service.init]
        kind = "task"
        run = ["sh", "-c", '''{own} {user} {postgres_bin()}/initdb -U postgres -A trust -N -D "$SYNOD_DATA"''']
        data = "data"
        [service.db]
        run = ["sh", "-c", '''exec {user} {postgres_bin()}/postgres -D "$SYNOD_DATA" -p "$PORT" -k ""''']
        data = "data"
        needs = ["init"]
        ports.db = {{ proto = "tcp" }}
        # Ends connections instead of waiting for them.
        stop.signal = "INT"
    """


def run(synod: Path, kind: str) -> str:
    """Starts the database, has it written to and restarted, and stops it."""
    folder = Path(tempfile.mkdtemp(prefix=f"interop-{kind}-"))
    try:
        # PostgreSQL's own user must get through.
        folder.chmod(0o755)
        (folder / "app.toml").write_text(manifest(kind))
        environment = os.environ | {"SYNOD_DATA_DIR": str(folder / "state"), "SYNOD_GATEWAY_PORT": "0"}
        environment["TMPDIR"] = str(folder)
        again = [sys.executable, str(Path(__file__).resolve()), str(synod), kind]
        done = subprocess.run(
            [synod, "test", "app.toml", "--", *again],
            check=False,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=900,
        )
        if done.returncode != 0:
            raise AssertionError("\n".join([done.stdout, done.stderr[-4000:]]))
        return done.stdout.strip()
    finally:
        shutil.rmtree(folder)


if __name__ == "__main__":
    load(*sys.argv[1:])
