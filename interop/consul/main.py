"""Runs one unmodified Consul client against Synod, in namespaces that have only a loopback interface.

    python3 interop/consul/main.py target/debug/synod target/clients SUITE
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import cli
import compare
import consumers
import dig
import listeners
import moving
from harness import Harness

SUITES = {
    "cli": cli.run,
    "differential": compare.run,
    "dig": dig.run,
    "go": consumers.go_client,
    "listeners": listeners.run,
    "moving": moving.run,
    "patroni": consumers.patroni,
    "prometheus": consumers.prometheus,
    "spring": consumers.spring,
    "traefik": consumers.traefik,
}


def run_isolated() -> int:
    """Runs this script again in new namespaces. When it exits, the kernel kills what it started."""
    user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    unshare = ["unshare", *user, "--net", "--pid", "--kill-child", "--mount-proc"]
    # The shell remains process 1, and reaps orphans.
    shell = ["bash", "-c", 'ip link set lo up && "$@"; exit $?', "bash"]
    with tempfile.TemporaryDirectory(prefix="interop-consul-") as directory:
        # PostgreSQL runs as another user.
        os.chmod(directory, 0o755)
        environment = {"PATH": os.environ["PATH"], "HOME": directory, "TMPDIR": directory, "LANG": "C.UTF-8"}
        environment["PYTHONPATH"] = str(Path(__file__).resolve().parents[1])
        command = [*unshare, *shell, sys.executable, "-B", *sys.argv, "--inside", directory]
        status = subprocess.call(command, env=environment)
        if status != 0:
            for log in sorted(Path(directory).glob("*.log")):
                print(f"-- {log.name}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n")
        return status


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("synod", type=Path)
    parser.add_argument("clients", type=Path)
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("--against-consul", action="store_true", help="start Consul instead, to test the suite itself")
    parser.add_argument("--seed", type=int, default=0, help="the first seed of the differential test")
    parser.add_argument("--seeds", type=int, default=4, help="the number of seeds")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.inside:
        return run_isolated()
    seeds = range(args.seed, args.seed + args.seeds)
    harness = Harness(args.synod.resolve(), args.clients.resolve(), args.against_consul, seeds)
    os.chdir(args.inside)
    print(SUITES[args.suite](harness))
    return 0


if __name__ == "__main__":
    sys.exit(main())
