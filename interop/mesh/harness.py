"""Runs the mesh tests. Each module gets its own machines, in namespaces without a route out.

As root, with nginx in PATH: SYNOD_BINARY=... python3 harness.py [MODULE[.CLASS.TEST]...]
The shop's programs must be beside the binary, or in $SHOP_BIN.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent))

from runbook import NAMESPACES

AT_ONCE = 2


def run_module(names: list[str], is_alone: bool) -> bool:
    # A sandbox hides home directories, and so a Python that is installed there.
    environment = dict(os.environ, PATH=f"/usr/sbin:/usr/bin:{os.environ['PATH']}", PYTHONPATH=str(HERE.parent),
                       PYTHONDONTWRITEBYTECODE="1", SYNOD_BINARY=os.path.abspath(os.environ["SYNOD_BINARY"]), IN_TEST_NAMESPACES="1")
    # The shell is the first process, and reaps orphans.
    command = [*NAMESPACES, "bash", "-c", '"$@"; exit $?', "init", sys.executable, "-m", "unittest", *names]
    done = subprocess.run(command, check=False, cwd=HERE, env=environment, text=True, stdin=subprocess.DEVNULL,
                          stdout=None if is_alone else subprocess.PIPE, stderr=subprocess.STDOUT)
    if not is_alone:
        print(f"== {' '.join(names)}\n{done.stdout}", flush=True)
    return done.returncode == 0


def main(names: list[str]) -> int:
    modules: dict[str, list[str]] = {}
    for name in names or sorted(path.stem for path in HERE.glob("test_*.py")):
        modules.setdefault(name.partition(".")[0], []).append(name)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        results = list(pool.map(lambda names: run_module(names, len(modules) == 1), modules.values()))
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
