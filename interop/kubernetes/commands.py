"""Runs programs, sends requests and waits for conditions."""

import http.client
import json
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
TIMEOUT = 180


def run(*command: str | Path, status: int | None = 0, stdin: str = "", stderr: bool = True, **options: Any) -> str:
    """Checks the exit status unless it is None. Returns the output, which includes standard error if `stderr` is set."""
    result = subprocess.run(command, input=stdin, text=True, check=False, timeout=3 * TIMEOUT, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT if stderr else subprocess.PIPE, **options)
    output: str = result.stdout
    assert status in (None, result.returncode), f"{command} exited with {result.returncode}:\n{output}{result.stderr or ''}"
    return output


def kubectl(*args: str, stdin: str = "", status: int | None = 0) -> str:
    return run("kubectl", *args, stdin=stdin, status=status)


def get(*args: str) -> Any:
    return json.loads(run("kubectl", "get", *args, "--output", "json", stderr=False))


def wait_for(condition: Callable[[], T | None], timeout: float = TIMEOUT) -> T:
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out after {timeout} s"
        time.sleep(0.3)
    return value


def request(address: str, path: str = "/", host: str = "", body: str | bytes | None = None,
            headers: Mapping[str, str] | None = None) -> tuple[int, str]:
    """Sends a GET, or a POST if there is a body. The status is 0 if no response arrives."""
    connection = http.client.HTTPConnection(address, timeout=30)
    try:
        connection.request("GET" if body is None else "POST", path, body, {"Host": host or address, **(headers or {})})
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error)
    finally:
        connection.close()
