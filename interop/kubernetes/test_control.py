"""Checks the order, repair and pruning of an app's objects."""

from harness import WEB, KubeCase, wait_for

APP = """
app = "ordered"

[service.migrate]
kind = "task"
image = "IMAGE"
run = ["sh", "-c", "exit 0"]
restart.tries = 1

[service.front]
image = "IMAGE"
ports.http = 8080
needs = ["migrate"]
env.RELEASE = "first"
stop.grace = "1s"
""".replace("IMAGE", WEB)

STATEFUL = """
app = "stateful"

[service.store]
image = "IMAGE"
data = "store"
run = ["sleep", "1000"]
stop.grace = "1s"
""".replace("IMAGE", WEB)

KINDS = "deployments,jobs,services,configmaps,secrets,pods"


class Control(KubeCase):
    def names(self, kinds: str, app: str) -> list[str]:
        return [item["metadata"]["name"] for item in self.get(kinds, "-l", f"synod/app={app}")["items"]]

    def test_repairs_and_keeps_the_order_of_needs(self) -> None:
        self.kubectl("create", "configmap", "unknown")
        self.addCleanup(self.kubectl, "delete", "configmap", "unknown")
        self.kubectl("label", "configmap", "unknown", "app.kubernetes.io/managed-by=synod", "synod/app=unknown")
        self.up(APP)

        self.kubectl("delete", "jobs", "-l", "synod/app=ordered")
        self.kubectl("delete", "service", "front", "--wait=false")
        self.kubectl("patch", "deployment", "front", "-p", '{"spec":{"strategy":{"rollingUpdate":{"maxSurge":7}}}}')
        wait_for(lambda: "front" in self.names("services", "ordered"))
        wait_for(lambda: self.get("deployment", "front")["spec"]["strategy"]["rollingUpdate"]["maxSurge"] == 1)
        self.assertEqual(self.names("jobs", "ordered"), [])

        before = self.get("deployment", "front")["spec"]
        output = self.up(APP.replace("exit 0", "exit 3").replace("first", "second"), status=None)
        self.assertIn("exited with code 3", output)
        wait_for(lambda: "task migrate failed" in self.cli("ps", status=None))
        self.assertEqual(self.get("deployment", "front")["spec"], before)

        self.cli("down")
        self.assertEqual(self.names(KINDS, "ordered"), [])
        self.assertEqual(self.names(KINDS, "unknown"), ["unknown"])

    def test_stateful_set_recovers_from_a_broken_pod(self) -> None:
        self.assertIn("/missing", self.up(STATEFUL.replace('"sleep"', '"/missing"'), status=None))
        before = self.get("statefulset", "store")["metadata"]["uid"]
        self.up(STATEFUL)
        self.assertEqual(self.get("statefulset", "store")["metadata"]["uid"], before)
        self.assertIn("--force", self.up(STATEFUL.replace("service.store", "service.renamed"), status=None))
        self.assertEqual(self.names("statefulsets", "stateful"), ["store"])

    def test_task_prepares_the_data_of_its_service(self) -> None:
        self.up(STATEFUL + f'''needs = ["seed"]
[service.seed]
kind = "task"
image = "{WEB}"
data = "store"
run = ["touch", "/synod/data/seeded"]
''')
        self.assertIn("seeded", self.kubectl("exec", "store-0", "--", "ls", "/synod/data"))
