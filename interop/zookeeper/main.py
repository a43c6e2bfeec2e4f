"""Runs unmodified ZooKeeper clients against Synod, in namespaces that have only a loopback interface.

    python3 interop/zookeeper/main.py target/debug/synod target/clients [MODULE[.CLASS[.TEST]]..]

With ZOOKEEPER_PEER=1, the tests start ZooKeeper instead of Synod, which tests the suite itself.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import isolated

# Modules with `unittest` cases. The longest come first.
MODULES = [
    "patroni_dcs",
    "kazoo_sessions",
    "curator",
    "compare",
    "moving",
    "listeners",
    "cli",
    "dubbo",
    "kazoo_api",
    "kazoo_tls",
]
# The tests wait for sessions to expire most of the time.
AT_ONCE = 3


def run(variables: dict[str, str], name: str) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory(prefix="interop-zookeeper-") as directory:
        # PostgreSQL runs as another user.
        os.chmod(directory, 0o755)
        return subprocess.run(
            isolated([sys.executable, "-B", "-m", "unittest", name]),
            check=False,
            cwd=directory,
            env={**variables, "HOME": directory, "TMPDIR": directory},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=600,
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("synod", type=Path)
    parser.add_argument("clients", type=Path)
    parser.add_argument("names", nargs="*", default=MODULES)
    args = parser.parse_args()
    variables = {
        **{name: value for name, value in os.environ.items() if name == "PATH" or name.startswith("ZOOKEEPER_")},
        "LANG": "C.UTF-8",
        "PYTHONPATH": f"{Path(__file__).resolve().parent}:{args.clients.resolve()}/python-kazoo",
        "SYNOD_BINARY": str(args.synod.resolve()),
        "INTEROP_CLIENTS": str(args.clients.resolve()),
    }
    passed, failed = 0, []
    with ThreadPoolExecutor(AT_ONCE) as pool:
        for name, done in zip(args.names, pool.map(partial(run, variables), args.names), strict=True):
            summary = re.search(r"^Ran ([1-9]\d*) tests? in .*", done.stdout, re.MULTILINE)
            if done.returncode == 0 and summary:
                passed += int(summary[1])
                print(f"{name}: {summary[0]}", flush=True)
            else:
                failed.append(name)
                print(f"{name}: FAILED\n{done.stdout}", flush=True)
    print(f"failed: {', '.join(failed)}" if failed else f"{passed} tests")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
