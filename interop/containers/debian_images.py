"""Makes images from this machine's Debian packages, and serves them from a real registry."""

import pathlib
import re
import shutil
import socket
import subprocess

from image_case import ImageCase

REGISTRY = "127.0.0.1:5000"
ACCOUNTS = {"etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n",
            "etc/group": "root:x:0:\npostgres:x:999:\nnogroup:x:65534:\n"}
# As in the official image, loopback is trusted and every other address needs the password.
POSTGRES_ENTRYPOINT = """#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p /var/run/postgresql
    chown postgres "$PGDATA" /var/run/postgresql
    exec /usr/bin/setpriv --reuid 999 --regid 999 --clear-groups "$0" "$@"
fi
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --no-sync --auth=trust --pwfile=/tmp/password
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
"""


def with_libraries(*paths):
    """Returns the contents of files and directories, and of the libraries that they load."""
    paths = [pathlib.Path(shutil.which(path) or path) for path in paths]
    programs = [path for path in paths if path.is_file()]
    libraries = re.findall(r"(/\S+) \(0x", subprocess.run(["ldd", *programs], capture_output=True, check=False, text=True).stdout)
    files = [*programs, *map(pathlib.Path, libraries), *(file for path in paths for file in path.rglob("*"))]
    return {str(file): file.read_bytes() for file in set(files) if file.is_file()}


class RegistryCase(ImageCase):
    """The registry is Synod's mirror of Docker Hub, so projects use the usual names."""

    def setUp(self):
        super().setUp()
        self.put("registry.yml", f"{{version: 0.1, http: {{addr: '{REGISTRY}'}}, "
                                 f"storage: {{filesystem: {{rootdirectory: {self.root}/registry}}}}}}")
        self.put("registries.conf", f'[[registry]]\nprefix = "docker.io"\nlocation = "{REGISTRY}"\ninsecure = true')
        self.variables.update(SYNOD_REGISTRY_MIRRORS=f"http://{REGISTRY}", XDG_RUNTIME_DIR=str(self.root),
                              CONTAINERS_REGISTRIES_CONF=f"{self.root}/registries.conf")
        self.serve("docker-registry", "serve", "registry.yml")
        with socket.socket() as client:
            self.wait_for(lambda: client.connect_ex(("127.0.0.1", 5000)) == 0)

    def serve(self, *command):
        server = subprocess.Popen(command, cwd=self.root, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(server.wait)
        self.addCleanup(server.terminate)

    def call(self, *command):
        result = subprocess.run(command, cwd=self.root, env=self.variables, text=True, capture_output=True, check=False, timeout=180)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def push(self, name, files, path="", **config):
        config["Env"] = [f"PATH=/usr/bin:/bin{path}", *config.get("Env", [])]
        self.call("skopeo", "copy", "--dest-tls-verify=false", self.image(ACCOUNTS | files, **config),
                  f"docker://{REGISTRY}/library/{name}")

    def push_postgres(self):
        home = max(pathlib.Path("/usr/lib/postgresql").iterdir())
        parts = ["bin/initdb", "bin/pg_isready", "bin/postgres", "bin/psql", "lib/dict_snowball.so", "lib/plpgsql.so"]
        files = with_libraries(*(home / part for part in parts), "setpriv", f"/usr/share/postgresql/{home.name}",
                               "/usr/share/zoneinfo/UTC")
        data = "/var/lib/postgresql/data"
        self.push("postgres", files | {"entrypoint": POSTGRES_ENTRYPOINT}, f":{home}/bin", Env=[f"PGDATA={data}"],
                  Entrypoint=["/entrypoint"], Cmd=["postgres", "-h", "*"], Volumes={data: {}}, StopSignal="SIGINT")

    def push_redis(self):
        self.push("redis", with_libraries("redis-server", "redis-benchmark"), WorkingDir="/data",
                  Cmd=["redis-server", "--protected-mode", "no"])

    def push_nginx(self):
        self.push("nginx", with_libraries("nginx") | {"var/lib/nginx/.keep": ""}, StopSignal="SIGQUIT",
                  Cmd=[shutil.which("nginx"), "-g", "daemon off;"])
