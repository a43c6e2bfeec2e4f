"""Starts the clients of a test, and stops them when the test ends."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, Self

from harness import CLASS_PATH, JVM_FLAGS, TIMEOUT, Command
from kazoo.client import KazooClient  # type: ignore[import-not-found]


@contextmanager
def kazoo_client(hosts: str, timeout: float = 30, **options: object) -> Iterator[Any]:
    """Connects to the first of `hosts` that responds. `timeout` is the session's, in seconds."""
    retry = {"max_tries": -1, "max_delay": 0.2}
    client = KazooClient(hosts, timeout, randomize_hosts=False, connection_retry=retry, **options)
    client.start(TIMEOUT)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def java(*arguments: str) -> Command:
    return ["java", *JVM_FLAGS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", CLASS_PATH, *arguments]


class Program:
    """A process that reads commands from stdin. Its output has both stdout and stderr."""

    def __init__(self, command: Command) -> None:
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self._lines: SimpleQueue[str | None] = SimpleQueue()
        Thread(target=self._read, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        assert self.process.stdin
        # A program that a shell script started survives the kill, and exits at the end of its input.
        self.process.stdin.close()
        self.process.kill()
        self.process.wait()

    def send(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def read_until(self, text: str) -> list[str]:
        """Returns the next lines, up to and including the first that contains `text`."""
        lines: list[str] = []
        while not lines or text not in lines[-1]:
            try:
                line = self._lines.get(timeout=TIMEOUT)
            except Empty:
                line = None
            assert line is not None, "\n".join([f"the output lacks {text!r}:", *lines[-60:]])
            lines.append(line)
        return lines

    def _read(self) -> None:
        assert self.process.stdout
        with self.process.stdout as output:
            for line in output:
                self._lines.put(line.rstrip("\n"))
        self._lines.put(None)
