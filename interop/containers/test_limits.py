"""Resource limits of plain processes and containers."""

import os
import pathlib
import re
import signal

from harness import ContainerCase

CGROUPS = pathlib.Path("/sys/fs/cgroup")
SERVICES = ("plain", "container")


def cgroups(pid):
    """Returns the instance's cgroup in each hierarchy."""
    found = re.findall(r"\d+:(.*?):/(.*synod-\w+)", pathlib.Path(f"/proc/{pid}/cgroup").read_text())
    unified = "unified" if (CGROUPS / "unified").exists() else ""
    return [CGROUPS / (controllers or unified) / path for controllers, path in found]


def counter(groups, file, name):
    text = "".join((group / file).read_text() for group in groups if (group / file).exists())
    return int(re.search(rf"^{name} (\d+)", text, re.MULTILINE)[1])


class LimitTest(ContainerCase):
    def start(self, script, resources):
        """Runs `script` in both services once their limits are known to be in force."""
        common = f"""
            run = ["sh", "-c", "until [ -e go ]; do sleep 0.05; done; {script}"]
            restart.when = "never"
            resources = {{ {resources} }}"""
        output = self.up(f"""
            app = "limits"
            [service.plain]{common}
            [service.container]{common}
            image = "{self.image(WorkingDir="/project")}"
            volumes = {{ "." = "/project" }}""")
        instances = self.json("ps")["instances"]
        if any("unenforced_limits" in instance for instance in instances):
            self.assertFalse(os.access(CGROUPS / "memory", os.W_OK), instances)
            for service in SERVICES:
                self.assertIn(f"{service}: limits are not enforced", self.cli("ps"))
                self.assertIn(f"warning: {service}: limits are not enforced", output)
            self.skipTest("this user cannot set limits, and `ps` says so")
        groups = {instance["pid"]: cgroups(instance["pid"]) for instance in instances}
        self.assertEqual([bool(paths) for paths in groups.values()], [True, True])
        self.put("go", "")
        return groups

    def wait_for_removal(self, groups):
        self.wait_for(lambda: not any(group.exists() for group in groups))

    def test_why_names_an_oom_kill(self):
        instances = self.start("dd if=/dev/zero of=/dev/null bs=128M count=1", 'memory = "32MiB"')
        for service in SERVICES:
            self.wait_for(lambda service=service: "out of memory" in self.cli("why", service, status=None))
        for groups in instances.values():
            self.wait_for_removal(groups)

    def test_cpu_and_pids_hold_and_a_killed_shim_leaves_no_cgroup(self):
        script = "(for n in 1 2 3 4 5 6; do sleep 1000 & done); while :; do :; done"
        for pid, groups in self.start(script, "cpu = 0.1, pids = 5").items():
            self.wait_for(lambda groups=groups: counter(groups, "pids.events", "max"))
            self.wait_for(lambda groups=groups: counter(groups, "cpu.stat", "nr_throttled"))
            shim = re.search(r"PPid:\s(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]
            os.kill(int(shim), signal.SIGKILL)
            self.wait_for_removal(groups)
