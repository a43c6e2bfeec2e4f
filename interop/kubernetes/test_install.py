"""Installing, upgrading and uninstalling, and the membership of servers and gateways."""

import json

from harness import CONTEXT, KubeCase, synod_image, wait_for


class Install(KubeCase):
    shared = False

    def wait_for_nodes(self, count: int) -> None:
        """Waits until the cluster's nodes are exactly `count` ready Pods."""
        def agree() -> bool:
            pods = self.get("pods")["items"]
            ready = {pod["metadata"]["name"] for pod in pods if pod["status"].get("containerStatuses", [{}])[0].get("ready")}
            return len(pods) == len(ready) == count and set(self.node_ids()) == ready
        wait_for(agree)

    def node_ids(self) -> dict[str, str]:
        return {node["name"]: node["id"] for node in self.json("node", "ls")["nodes"]}

    def act_as_namespace_admin(self) -> None:
        self.kubectl("create", "rolebinding", "ada", "--clusterrole=admin", "--user=ada")
        config = json.loads(self.kubectl("config", "view", "--raw", "--minify", "--output=json"))
        config["users"][0]["user"]["as"] = "ada"
        self.put("kubeconfig", json.dumps(config))
        self.variables["KUBECONFIG"] = str(self.root / "kubeconfig")

    def test_printed_cluster_survives_loss_of_first_volume(self) -> None:
        printed = self.cli("kube", "install", "--print", "--servers=3", "--gateways=1", "--image", synod_image())
        self.kubectl("apply", "--validate=strict", "--filename=-", stdin=printed)
        try:
            wait_for(lambda: self.get("statefulset", "synod-server")["status"].get("readyReplicas") == 3)
        except AssertionError:
            self.fail(self.kubectl("logs", "--selector=synod/component=server", "--prefix", status=None))
        self.cli("kube", "login", "--namespace", self.namespace, "--name", CONTEXT)
        self.assertIn("no quorum", self.install("--servers", "1", status=4))
        before = self.node_ids()

        self.kubectl("delete", "--now", "pvc/data-synod-server-0", "pod/synod-server-0")
        self.wait_for_nodes(4)
        after = self.node_ids()
        self.assertNotEqual(after["synod-server-0"], before["synod-server-0"])
        self.assertEqual(after["synod-server-1"], before["synod-server-1"])

    def test_namespace_admin_reinstalls_with_same_data(self) -> None:
        self.act_as_namespace_admin()
        self.kubectl("create", "service", "clusterip", "synod", "--tcp=80")
        self.assertIn("Service synod is not Synod's", self.install(status=4))
        self.assertEqual(self.get("configmaps", "--selector=synod/component")["items"], [])
        self.kubectl("delete", "service", "synod")

        self.install("--set", "SYNOD_ACME_EMAIL=ada@example.com")
        self.cli("kube", "install", "--context", CONTEXT)
        self.assertEqual([it["metadata"]["generation"] for it in self.get("statefulsets,deployments")["items"]], [1, 1])
        tokens = self.json("access", "ls")

        self.assertEqual(self.json("kube", "uninstall", "--context", CONTEXT)["claims"], ["data-synod-server-0"])
        self.assertEqual(self.get("pods,services,roles")["items"], [])
        self.cli("kube", "install", "--context", CONTEXT)
        self.wait_for_nodes(2)
        self.assertEqual(self.json("access", "ls"), tokens)
