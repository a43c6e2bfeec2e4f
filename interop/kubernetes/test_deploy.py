"""Pushes, refusals, volumes and logins."""

import json
from typing import Any

import images
from guarded_registry import LOGIN, GuardedRegistry
from harness import WEB, KubeCase, request, run, wait_for

PROXY = GuardedRegistry()
HTTPD = ["sh", "-c", "trap 'exit 0' TERM; httpd -f -p 8080 -h /www & wait"]


def manifest(name: str, image: str, rest: str = "") -> str:
    return f'app = "{name}"\n[service.{name}]\nimage = "{image}"\n{rest}\n'


def site(text: str, **config: Any) -> str:
    return images.layout({"www/index.html": text, "etc/passwd": "app:x:1234:99::/:/bin/sh\n"}, Cmd=HTTPD, User="app", **config)


class Deploy(KubeCase):
    def install(self, *flags: str, status: int | None = 0) -> str:
        return super().install("--registry", f"{PROXY.address}/{self.namespace}-{PROXY.server_port}", *flags, status=status)

    def names(self, kind: str, app: str) -> list[str]:
        return [item["metadata"]["name"] for item in self.get(kind, "--selector", f"synod/app={app}")["items"]]

    def test_push_update_and_rollback(self) -> None:
        self.variables["DOCKER_CONFIG"] = str(self.root)
        rest = 'ports = { http = 8080 }\n[route.site]\nhost = "site.test"\nto = "site"'
        first = manifest("site", site("one"), rest)
        self.assertIn(f"docker login {PROXY.address}", self.up(first, status=None))
        self.put("config.json", json.dumps({"auths": {PROXY.address: {"auth": LOGIN}}}))
        self.assertIn("site", self.cli("up", "--plan"))
        self.assertEqual((PROXY.puts, self.names("deployments", "site")), ([], []))

        PROXY.fails_next_put = True
        self.assertIn("http://site.test/", self.up(first))
        wait_for(lambda: request(self.gateway(), "/", host="site.test") == (200, "one"))
        self.assertIn("uid=1234(app) gid=99", self.kubectl("exec", "deployment/site", "--", "id"))
        self.assertNotIn("pushing", self.cli("up", "--detach"))
        self.assertEqual((len(PROXY.puts), self.get("deployment", "site")["metadata"]["generation"]), (3, 1))

        # This image has the same layer, so only its configuration and manifest are new.
        run("skopeo", "copy", site("one", WorkingDir="/www"), f"docker-archive:{self.root}/site.tar")
        old = self.deployed_image()
        self.put("app.toml", manifest("site", "archive:site.tar", rest))
        self.cli("up", "--detach")
        self.assertEqual(len(PROXY.puts), 5)
        self.assertNotEqual(self.deployed_image(), old)
        self.cli("rollback")
        self.assertEqual(self.deployed_image(), old)

    def deployed_image(self) -> Any:
        return self.get("deployment", "site")["spec"]["template"]["spec"]["containers"][0]["image"]

    def test_refusals_change_nothing(self) -> None:
        refused = self.up('app = "plain"\n[service.plain]\nrun = "true"\nbuild = "touch built"', status=2)
        self.assertIn("service.plain", refused)
        self.assertFalse((self.root / "built").exists())
        self.kubectl("create", "service", "clusterip", "taken", "--tcp=80")
        self.addCleanup(self.kubectl, "delete", "service", "taken")
        self.assertIn("nothing was changed", self.up(manifest("taken", WEB, "ports = { http = 8080 }"), status=2))
        self.cli("up", "--plan", status=2)
        self.assertEqual(self.names("deployments,services,secrets", "taken"), [])

    def test_only_down_volumes_deletes_claims(self) -> None:
        for name in ("kept", "gone"):
            self.put("compose.yaml", f"{{name: {name}, services: {{{name}: {{image: '{WEB}', restart: always, volumes: ['v:/v']}}}}, volumes: {{v: }}}}")
            self.cli("up", "compose.yaml", "--detach")
            self.cli("down", name)
        self.assertIn("deleted 1 volume of gone", self.cli("down", "compose.yaml", "--volumes"))
        self.assertEqual([len(self.names("pvc", name)) for name in ("kept", "gone")], [1, 0])
        self.assertIn("deleted 1 volume of kept", self.cli("down", "--all", "--volumes"))
        (server,) = self.get("pvc")["items"]
        self.assertNotIn("deletionTimestamp", server["metadata"])

    def test_teammate_with_a_credential_plugin(self) -> None:
        token = self.json("access", "add", "maria", "--role", "viewer")["token"]
        self.addCleanup(self.cli, "access", "remove", "maria")
        self.addCleanup(self.variables.update, dict(self.variables))
        self.kubectl("create", "serviceaccount", "maria")
        self.addCleanup(self.kubectl, "delete", "serviceaccount,role,rolebinding", "maria", "--ignore-not-found")
        version = "client.authentication.k8s.io/v1beta1"
        credential = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": self.kubectl("create", "token", "maria").strip()}}
        config = json.loads(self.kubectl("config", "view", "--flatten", "--minify", "--output=json"))
        config["users"][0]["user"] = {"exec": {"apiVersion": version, "command": "echo", "args": [json.dumps(credential)]}}
        self.put("kubeconfig", json.dumps(config))
        self.variables |= {"KUBECONFIG": f"{self.root}/kubeconfig", "XDG_CONFIG_HOME": str(self.root)}
        self.assertIn("pods/portforward", self.cli("login", "--name", "prod", token, status=None))

        rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]},
                 {"apiGroups": [""], "resources": ["pods/portforward"], "verbs": ["get", "create"], "resourceNames": ["synod-server-0"]}]
        role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "maria"}, "rules": rules}
        self.kubectl("create", "--filename=-", stdin=json.dumps(role))
        self.kubectl("create", "rolebinding", "maria", "--role=maria", f"--serviceaccount={self.namespace}:maria")
        wait_for(lambda: "logged in as maria" in self.cli("login", "--name", "prod", token, status=None))
        self.put("kubeconfig", json.dumps({**config, "current-context": "another"}))
        self.assertIn("has the role viewer", self.cli("access", "ls", status=None))
