"""Runs and validates the objects of `synod export k8s`, in a `restricted` namespace without Synod."""

import json

from harness import WEB, KubeCase, kubectl, request, run, wait_for

GATEWAY_API = "sigs.k8s.io/gateway-api@v1.3.0"

APP = """
app = "notes"
config.page.value = "hello"
secret.key.generate = "32B"

[service.web]
image = "IMAGE"
user = "1000:1000"
run = ["httpd", "-f", "-p", "${instance.port}", "-h", "${instance.files}"]
ports.a-rather-long-port-name = 80
aliases = ["www"]
files = { "index.html" = "config.page", "keys/key" = "secret.key" }
env = { KEY = "${secret.key}", DSN = "db://${secret.key}@${instance.id}", TEXT = "$(KEY) $$ $", WORD = "no" }
volumes = [{ target = "/scratch", tmpfs = "8MiB" }, { target = "/etc/motd", file = "index.html" }]
hosts = { a = "192.0.2.1", b = "192.0.2.1" }
read_only = true
health.ready = { check = "http:/", timeout = "20s" }
health.start = { check = "exec:test $(echo 1) = 1", timeout = "20s" }

[service.db]
image = "IMAGE"
user = "1000:1000"
run = ["sh", "-c", "echo ${instance.slot} >> $SYNOD_DATA/log && touch /named/x && exec httpd -f -p 9000 -h $SYNOD_DATA"]
data = "db"
volumes.named = "/named"

[service.fetch]
kind = "task"
image = "IMAGE"
user = "1000:1000"
run = ["sh", "-c", "until timeout 10 wget -qO- $WEB_URL http://www http://db:9000/log; do sleep 1; done; echo slot $SYNOD_SLOT"]
""".replace("IMAGE", WEB)

REST = """
[service.agent]
kind = "daemon"
build.inline = "FROM scratch"
user = "1000"
hostname = "agent"
ports = { rpc = { proto = "grpc" }, raw = { port = 9000, proto = "tcp", publish = "0.0.0.0:9000" } }
health = { ready = "grpc", live = "tcp" }
resources = { memory = "100MiB", cpu = 0.25 }
place.require = ["gpu", "zone=a", "disk!=slow"]
shm_size = "1GiB"

[service.worker]
image = "worker"
user = "1000"
instances = { min = 2, max = 4, cpu = "60%" }
place.spread = "rack"
volumes = [{ volume = "uploads", target = "/uploads", shared = true }]

[service.report]
kind = "task"
image = "worker"
user = "1000"
schedule = "0 3 * * MON"
timezone = "Europe/Berlin"

[route.api]
path = "/api"
methods = ["GET", "POST"]
headers.x-beta = "1"
query.v = "2"
rewrite = { prefix = "/v2", host = "inner.example.org" }
timeout = "150500ms"
request_headers = { set = { x-a = "1" }, remove = ["x-b"] }
response_headers.add.x-c = "true"
to = [{ service = "web", weight = 9 }]

[route.old]
host = "*.example.org"
path = "/old"
exact = true
strip = true
redirect = { scheme = "https", host = "example.org", status = 308 }

[route.admin]
path = "/admin"
auth.basic.ann = "secret.key"
to = "web"

[route.page]
path = "/pages/{id}"
aggregate.note = "web:/notes/{id}"

[route.rpc]
host = "rpc.example.org"
path = "/notes.Agent/Get"
to = "agent:rpc"
"""


class Export(KubeCase):
    shared = False

    def export(self, manifest: str, *flags: str) -> str:
        self.put("app.toml", manifest)
        return self.cli("export", "k8s", *flags, stderr=False)

    def test_objects_pass_strict_validation(self) -> None:
        module = json.loads(run("go", "mod", "download", "-json", GATEWAY_API, cwd=self.root, stderr=False))["Dir"]
        for kind in ("grpcroutes", "httproutes"):
            kubectl("apply", "--server-side", "-f", f"{module}/config/crd/standard/gateway.networking.k8s.io_{kind}.yaml")
        # `kubectl wait` fails while a new definition has no conditions.
        wait_for(lambda: "No resources found" in self.kubectl("get", "grpcroutes,httproutes", status=None))
        objects = self.export(APP + REST, "--gateway", "infra/public", "--pull-secret", "login", "--storage-class", "fast")
        # A Pod template that violates the namespace's level causes a warning.
        output = self.kubectl("apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f-", stdin=objects)
        for kind in ("cronjob", "daemonset", "deployment", "grpcroute", "horizontalpodautoscaler", "httproute", "job",
                     "persistentvolumeclaim", "statefulset"):
            self.assertIn(kind, output)
        self.assertIn("not exported: route.admin.auth", self.cli("export", "k8s"))

    def test_app_runs_without_synod(self) -> None:
        self.kubectl("create", "secret", "generic", "notes-secrets", "--from-literal=key=s$$(PORT)")
        self.kubectl("apply", "-f-", stdin=self.export(APP))
        self.kubectl("wait", "--for=condition=Complete", "job", "--all", "--timeout=3m")
        self.assertIn("hellohello0\nslot 0", self.kubectl("logs", "-lapp.kubernetes.io/name=fetch"))
        address = self.get("service", "web")["spec"]["clusterIP"]
        wait_for(lambda: request(f"{address}:80", "/keys/key") == (200, "s$$(PORT)"))

        script = "touch /scratch/x && ! touch /tmp/x 2>&- && echo MOTD=$(cat /etc/motd) && env"
        lines = self.kubectl("exec", "deployment/web", "--", "sh", "-c", script).splitlines()
        variables = dict(line.split("=", 1) for line in lines)
        expected = {"KEY": "s$$(PORT)", "DSN": f"db://s$$(PORT)@{variables['HOSTNAME']}", "TEXT": "$(KEY) $$ $",
                    "WORD": "no", "MOTD": "hello", "PORT": "80", "WEB_PORT": "80", "SYNOD_URL": None}
        self.assertEqual({name: variables.get(name) for name in expected}, expected)
