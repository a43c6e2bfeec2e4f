"""Measures Synod beside dockerd and podman. `cargo xtask bench-containers` runs it through harness.py.

It needs dockerd, docker, docker-init, docker-compose and podman in PATH.
"""

import os
import pathlib
import re
import resource
import statistics
import subprocess
import time

from debian_images import REGISTRY, RegistryCase

ROUNDS = 7
IMAGE = f"{REGISTRY}/library/redis"
IDLE = f"{{image: {IMAGE}, init: true, command: sleep 1000}}"


def report(name, unit, measures):
    """Runs the systems in turn, and prints the median of each."""
    rounds = [[measure() for measure in measures.values()] for _ in range(ROUNDS)]
    medians = zip(measures, map(statistics.median, zip(*rounds, strict=True)), strict=True)
    print(f"{name:<28}", *(f"{system} {median:.0f} {unit}".ljust(20) for system, median in medians), flush=True)


class Benchmark(RegistryCase):
    def shell(self, line):
        return self.call("sh", "-ec", line)

    def timer(self, line, reset=":"):
        def measure():
            start = time.perf_counter()
            self.shell(line)
            took = time.perf_counter() - start
            self.shell(f"{reset}; sync")
            return took * 1000
        return measure

    def start_timer(self, line, reset):
        """Measures until the container's program writes to a FIFO."""
        clock = "date +%s%3N"
        script = f"t=$({clock}); {line} >&2 & timeout 60 cat started; echo $(($({clock}) - t)); wait $!; {reset} >&2"
        return lambda: int(self.shell(script))

    def start_engines(self):
        files, tasks = (resource.getrlimit(kind)[1] for kind in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC))
        self.put("containers.conf", f'[containers]\ndefault_ulimits = ["nofile={files}:{files}", "nproc={tasks}:{tasks}"]\n'
                                    '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\nruntime = "runc"')
        self.put("bin/podman", f'#!/bin/sh\nexec /usr/bin/podman --storage-driver overlay --root {self.root}/podman "$@"')
        (self.root / "bin/synod").symlink_to(self.variables["SYNOD_BINARY"])
        self.variables.update(CONTAINERS_CONF=f"{self.root}/containers.conf", SYNOD_DATA_DIR=str(self.data))
        self.shell("mount -t sysfs sysfs /mnt; mount --rbind /sys/fs/cgroup /mnt/fs/cgroup;"
                   "mount --rbind /mnt /sys")
        self.serve("dockerd", "--data-root", self.root / "engine", "--exec-opt", "native.cgroupdriver=cgroupfs",
                   "--oom-score-adjust", "0", "--default-ulimit", f"nofile={files}:{files}")
        self.wait_for(lambda: subprocess.run(["docker", "info"], check=False, capture_output=True).returncode == 0)
        self.cli("daemon", "start")
        self.addCleanup(self.cli, "daemon", "stop", status=None)

    def test_speed(self):
        self.push_postgres()
        self.push_redis()
        self.start_engines()
        large = f"{REGISTRY}/library/postgres"
        report("pull and unpack", "ms", {
            "synod": self.timer(f"synod image pull {large}", "synod image prune --all"),
            "docker": self.timer(f"docker pull {large}", f"docker rmi {large}"),
            "podman": self.timer(f"podman pull --tls-verify=false {large}", f"podman rmi {large}")})

        self.shell(f"synod image pull {IMAGE}; docker pull {IMAGE}; podman pull --tls-verify=false {IMAGE}")
        # Synod's daemon would exit with its last app.
        self.put("other.toml", "app = 'other'\nservice.idle.run = 'cat'")
        self.cli("up", "--detach", "other.toml")
        self.addCleanup(self.cli, "down", "--all")
        os.mkfifo(self.root / "started")
        command = "sh -c 'echo >/started; exec sleep 1000'"
        self.put("compose.yaml", f'services: {{one: {{image: {IMAGE}, command: "{command}", volumes: [./started:/started]}}}}')
        run = f"run --detach --name one --volume $PWD/started:/started {IMAGE} {command}"
        report("start one container", "ms", {
            "synod": self.start_timer("synod up --detach compose.yaml", "synod down"),
            "docker": self.start_timer(f"docker {run}", "docker rm --force one"),
            "podman": self.start_timer(f"podman {run}", "podman rm --force --time 0 one")})

        self.put("compose.yaml", f"services: {{a: {IDLE}, b: {IDLE}, c: {IDLE}, d: {IDLE}, redis: {{image: {IMAGE}}}}}")
        report("five services up and down", "ms", {
            "synod": self.timer("synod up --detach compose.yaml; synod down"),
            "docker": self.timer("docker-compose up --detach; docker-compose down")})

        self.shell("synod up --detach compose.yaml; docker-compose up --detach")
        self.addCleanup(self.shell, "docker-compose down")
        inside = {"synod": "synod exec a --", "docker": "docker-compose exec -T a"}

        def rate(system, arguments):
            output = self.shell(f"{inside[system]} redis-benchmark -h redis -c 1 --csv {arguments}")
            return float(output.splitlines()[-1].split('"')[3])

        report("round trip", "µs", {it: lambda it=it: 1e6 / rate(it, "-t ping_mbulk -n 10000") for it in inside})
        report("bulk transfer", "MiB/s", {it: lambda it=it: rate(it, "-t set -d 1048576 -n 500") for it in inside})
        report("memory of the largest shim", "KiB", {"synod": lambda: self.memory("^[^ ]* shim$"),
                                                     "docker": lambda: self.memory("^[^ ]*containerd-shim")})

    def memory(self, pattern):
        files = [pathlib.Path(f"/proc/{pid}/smaps_rollup") for pid in self.call("pgrep", "-f", pattern).split()]
        return max(int(re.search(r"Pss: *(\d+)", file.read_text())[1]) for file in files)
