"""Tests canaries, scaling, the runs of tasks and singletons."""

import re
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import images
from harness import WEB, KubeCase, request, wait_for

CALLER = """
image = "{image}"
run = ["sh", "-c", "exec python3 $SYNOD_FILES/caller.py"]
files."caller.py" = "config.program"
ports.http = 8000
resources.cpu = 0.1
"""
CANARY = """
app = "canary"
config.program.file = "caller.txt"
secret.key.file = "key"
route.front = {{ host = "front.test", to = "front" }}

[service.front]
{caller}
needs = ["api"]
env.VERSION = "{front}"

[service.api]
{caller}
env = {{ VERSION = "{api}", KEY = "${{secret.key}}" }}
{policy}
"""
POLICY = 'update = { canary = ["50%"], hold = "1h", gate = { errors = "1%", requests = 20 } }'
TASKS = f"""
app = "tasks"

[service.script]
image = "{WEB}"
kind = "task"
schedule = "manual"
run = ["sh", "-c"]

[service.tick]
image = "{WEB}"
kind = "task"
schedule = "*/10 * * * * *"
run = ["true"]

[service.leader]
image = "{WEB}"
singleton = true
run = ["sh", "-c", "echo token $SYNOD_FENCING_TOKEN; exec sleep 3600"]
"""


class RolloutCase(KubeCase):
    def pods(self, name: str) -> set[str]:
        pods = [pod["metadata"] for pod in self.get("pods", f"--selector=app.kubernetes.io/name={name}")["items"]]
        return {pod["name"] for pod in pods if "deletionTimestamp" not in pod}

    def instances(self, service: str, state: str | None = None) -> list[str]:
        rows = self.json("ps", status=None)["instances"]
        return [row["id"] for row in rows if row["service"] == service and state in (None, row["state"])]


class Canary(RolloutCase):
    def deploy(self, api: str, front: str = "1", policy: str = POLICY, status: int = 0) -> str:
        caller = CALLER.format(image=images.python())
        return self.up(CANARY.format(caller=caller, api=api, front=front, policy=policy), status=status)

    def test_only_the_bad_version_fails_requests(self) -> None:
        self.put("caller.txt", Path(__file__).with_name("caller.py").read_text())
        self.put("key", "first")
        self.deploy("old", policy="")
        target = self.gateway(), "/call/API_URL/version", "front.test"
        wait_for(lambda: request(*target) == (200, "old"))
        responses: Counter[tuple[int, str]] = Counter()
        stable, stop, pool = self.pods("api"), threading.Event(), self.enterContext(ThreadPoolExecutor())

        def send_requests() -> None:
            while not stop.wait(0.02):
                responses[request(*target)] += 1

        load = pool.submit(send_requests)
        try:
            # This release adds the policy, and the only caller's update waits for the canary.
            self.assertIn("reverted", self.deploy("bad", front="2", status=1))
            self.assertEqual(self.pods("api"), stable)

            self.put("key", "second")
            update = pool.submit(self.deploy, "new")
            wait_for(lambda: responses[200, "new"])
            self.cli("scale", "api", "2")
            wait_for(lambda: len(self.instances("api", "ready")) == 3)
            self.assertLess(stable, self.pods("api"))
            direct = f"{self.get('service', 'api')['spec']['clusterIP']}:8000"
            self.assertEqual({request(direct, "/version") for _ in range(20)}, {(200, "old")})

            stable = self.pods("api")
            self.cli("rollout", "promote", "api")
            update.result()
            promoted = self.pods("api")
            self.assertEqual((len(promoted), promoted & stable), (2, set()))
            self.cli("scale", "api", "1")
            wait_for(lambda: len(self.instances("api")) == 1)
            self.assertLess(self.pods("api"), promoted)
            wait_for(lambda: "api-canary" not in self.kubectl("get", "deployments,configmaps,secrets"))
        finally:
            stop.set()
        load.result()
        self.assertEqual(set(responses), {(200, "old"), (500, "bad"), (200, "new")}, responses)


class Tasks(RolloutCase):
    def test_runs_and_singleton(self) -> None:
        self.up(TASKS)
        with ThreadPoolExecutor() as pool:
            for check in [pool.submit(it) for it in (self.check_schedule, self.check_runs, self.check_singleton)]:
                check.result()

    def check_schedule(self) -> None:
        wait_for(lambda: "succeeded" in self.cli("task", "history", "tick"))
        self.cli("stop", "tick")

    def check_runs(self) -> None:
        self.assertEqual(self.pods("script"), set())
        output = self.cli("run", "script", "--", 'echo "run $SYNOD_TASK_RUN: $0"; exit 7', "$(SYNOD_APP)", status=7)
        self.assertIn("run 1: $(SYNOD_APP)", output)
        self.cli("run", "--detach", "script", "--", "echo sleeping; exec sleep 3600")
        wait_for(lambda: "sleeping" in self.cli("logs", "script") and self.instances("script", "running"))
        self.cli("task", "cancel", "script", "2")
        self.assertIn("cancelled", self.cli("task", "history", "script"))
        self.assertRegex(self.cli("logs", "script"), "(?s)run 1.*sleeping")
        self.assertEqual(len(self.pods("script")), 2)

    def token(self) -> int:
        found = wait_for(lambda: re.match(r"token (\d+)", self.kubectl("logs", "leader-0", status=None)))
        wait_for(lambda: self.instances("leader") == [f"leader-0-{found[1]}"])
        return int(found[1])

    def check_singleton(self) -> None:
        first = self.token()
        self.kubectl("delete", "pod", "leader-0")
        self.assertGreater(self.token(), first)
