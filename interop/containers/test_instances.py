"""What works for a process works for a container, and volumes keep their data."""

import concurrent.futures
import fcntl
import os
import pathlib
import signal
import socket
import urllib.request

from harness import ContainerCase

SERVE = "httpd -f -p 80 -h /www"


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def get(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}", timeout=60) as response:
        return response.read().decode()


def parent(pid):
    return int(pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[1])


class InstanceTest(ContainerCase):
    def load_image(self, **config):
        """Loads a web server that runs as user 70, and can write only to /tmp."""
        image = self.image({"www/index.html": "image"}, User="70:70", Cmd=SERVE.split(), **config)
        index = pathlib.Path(image.removeprefix("oci:"), "index.json")
        name = '"annotations": {"io.containerd.image.name": "localhost/web:1"}'
        index.write_text(index.read_text().replace('"size"', name + ', "size"'))
        self.cli("image", "load", str(index.parent))

    def up(self, services):
        return super().up('app = "shop"\n' + services.replace("IMAGE", 'image = "localhost/web:1"'))

    def sh(self, service, script):
        return self.cli("exec", service, "--", "sh", "-c", script).strip()

    def ready_pids(self, service):
        rows = [line.split() for line in self.cli("ps", service).splitlines()]
        return {int(row[4]) for row in rows if row[1:2] == ["ready"]}

    def replacement(self, service, old):
        return self.wait_for(lambda: self.ready_pids(service) - {old}).pop()

    def test_environment_files_probes_and_reloads(self):
        self.load_image(Env=["A=image", "B=image", "C=image", "PYTHONUNBUFFERED=image"])
        self.variables.update(TOKEN="first-token", UNNAMED="shell", NAMED="shell")
        self.put("web.env", "B=file\nC=file\nPORT=9")
        manifest = f"""
            [secret.token]
            env = "TOKEN"
            [service.web]
            IMAGE
            entrypoint = ["sh", "-c", 'trap "cat /token ${{instance.files}}/a/token; echo" USR1; {SERVE} & echo up $0 $1; while :; do wait; done', "${{env.NAMED}}"]
            run = ["${{app.name}}"]
            ports.http = 80
            env_file = "web.env"
            env.C = "manifest"
            data = "web-data"
            files = {{ "a/token" = "secret.token" }}
            volumes = [{{ file = "a/token", target = "/token" }}]
            reload = "signal:USR1"
            health = {{ start = "log:up shell shop", ready = "http:/", live = "tcp" }}
            [service.bare]
            IMAGE
            discovery_env = false
            env_file = "web.env"
            env.TOKEN = "${{secret.token}}"
            health = {{ start = 'exec:test -n "$TOKEN"', ready = ["test", "-d", "/www"] }}
        """
        self.up(manifest)
        self.assertEqual(self.sh("web", "echo $A $B $C $PORT $PYTHONUNBUFFERED $UNNAMED"), "image file manifest 80 image")
        self.assertEqual(self.sh("bare", "echo $PORT $WEB_URL $SYNOD_APP $TOKEN"), "9 shop first-token")
        self.assertEqual(self.json("env", "bare")["A"], "image")
        self.assertEqual(self.sh("web", "touch $SYNOD_DATA/x; wget -qO- $WEB_URL"), "image")
        self.assertIn("HTTP/1.1", self.sh("web", "wget -SO- $SYNOD_URL; true"))
        pids = self.ready_pids("web")
        self.variables["TOKEN"] = "second"
        self.up(manifest)
        self.wait_for(lambda: "secondsecond" in self.cli("logs", "web"))
        self.assertEqual(self.ready_pids("web"), pids)
        self.assertRegex(self.cli("top", "--output", "json"), r'"memory_bytes": ?[1-9]')
        self.cli("restart", "web")
        self.sh("web", "rm $SYNOD_DATA/x")

    def test_update_loses_no_request(self):
        self.load_image()
        manifest = """
            [service.client]
            IMAGE
            needs = ["web"]
            run = ["sh", "-c", "while :; do wget -qO /dev/null http://web || echo lost; done"]
            [service.web]
            IMAGE
            ports.http = { port = 80, publish = [7100, "0.0.0.0:7101"] }
        """
        self.up(manifest)
        ports = [self.json("env", "client")["WEB_PORT"], 7100, 7101]
        pids = self.ready_pids("web")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            # The second update is stop-first.
            changes = ['env.V = "2"', 'volumes = { cache = "/tmp" }']
            updates = pool.submit(lambda: [self.up(manifest + change) for change in changes])
            while not updates.done():
                self.assertEqual({get(port) for port in ports}, {"image"})
            updates.result()
        self.assertNotEqual(self.ready_pids("web"), pids)
        self.assertNotIn("lost", self.cli("logs", "client"))

    def test_volumes_survive_crashes_and_go_on_request(self):
        self.load_image(Volumes={"/tmp": {}})
        manifest = """
            [service.seed]
            kind = "task"
            user = "0"
            IMAGE
            run = ["sh", "-c", "echo -n +seed >> /www/index.html"]
            volumes = { site = "/www" }
            [service.web]
            IMAGE
            needs = ["seed"]
            ports.http = 80
            volumes = { site = "/www", "./new/dir" = "/mnt" }
        """
        state = "wget -qO- http://web; ls /tmp"
        self.up(manifest)
        self.assertTrue((self.root / "new/dir").is_dir())
        self.sh("web", "mkdir -m 700 /tmp/+kept && touch /tmp/+kept/file")
        [pid], table = self.ready_pids("web"), (self.data / "network/shop.json").read_text()
        os.kill(parent(parent(pid)), signal.SIGKILL)
        self.cli("daemon", "start")
        self.cli("daemon", "restart")
        self.assertEqual(self.wait_for(lambda: self.ready_pids("web")), {pid})
        self.assertEqual((self.data / "network/shop.json").read_text(), table)
        lock = os.open(self.data / "volumes/shop/site", os.O_RDONLY)
        self.assertRaises(BlockingIOError, fcntl.flock, lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

        os.kill(parent(pid), signal.SIGKILL)
        pid = self.replacement("web", pid)
        self.assertEqual(self.sh("web", state), "image+seed+kept")

        # As in a reboot, the shim dies while no daemon can notice it.
        shim, daemon = parent(pid), parent(parent(pid))
        for victim, number in [(daemon, signal.SIGSTOP), (shim, signal.SIGKILL), (daemon, signal.SIGKILL)]:
            os.kill(victim, number)
        self.cli("daemon", "start")
        self.replacement("web", pid)
        self.assertIn("no volumes", self.cli("snapshot", "save", "backup"))
        self.cli("down")
        self.assertLessEqual(set(os.listdir(self.data / "network")), {"mesh.key", "mesh.sock"})
        self.assertEqual(os.listdir(self.data / "instances"), [])
        fcntl.flock(lock, fcntl.LOCK_EX)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            started = pool.submit(self.up, manifest)
            self.wait_for(lambda: "waiting for volume site" in self.cli("ps", status=None))
            os.close(lock)
            started.result()
        self.assertEqual(self.sh("web", state), "image+seed+seed+kept")
        self.cli("down")
        self.assertIn("deleted 3 volumes", self.cli("down", "--volumes"))
        self.up(manifest)
        self.assertEqual(self.sh("web", state), "image+seed")

    def test_down_needs_no_daemon(self):
        self.load_image(Volumes={"/tmp": {}})
        self.up("[service.web]\nIMAGE\nports.http = 80\ninstances = 2")
        lost, running = self.ready_pids("web")
        self.cli("daemon", "stop")
        os.kill(parent(lost), signal.SIGKILL)
        (self.data / "store").rename(self.data / "moved")
        self.assertRegex(self.cli("down", "--volumes"), "(?s)without the daemon.*deleted 2 volumes")
        self.assertFalse(os.path.exists(f"/proc/{running}"))
        self.assertEqual(list(self.data.glob("instances/shop/*/*/*")), [])

    def test_sandbox_runs_its_artifact_and_rolls_back(self):
        manifest = """
            [service.worker]
            user = "tester"
            artifact = "dist"
            run = "./worker"
            isolate = "sandbox"
            data = "own"
            health.ready = "log:started"
            [service.viewer]
            run = "sleep 600"
            isolate = "sandbox"
        """
        for version in "12":
            self.put("dist/worker", f"#!/bin/sh\necho -n {version} >> $SYNOD_DATA/runs; echo started; exec sleep 600")
            (self.root / "dist/worker").chmod(0o755)
            self.up(manifest)
        self.cli("rollback")
        self.assertEqual((self.root / "own/runs").read_text(), "121")
        self.sh("worker", "test -x worker && ! touch new")
        self.sh("viewer", f"test -f app.toml -a ! -e own/runs -a ! -e {self.data}/api.sock")
        self.assertFalse(list(self.data.glob("network/*.json")))

    def test_copies_run_beside_the_real_app(self):
        self.data, self.variables["XDG_STATE_HOME"] = self.data / "synod", str(self.data)
        self.load_image()
        port = free_port()
        self.put("cgi/page", '#!/bin/sh\necho -e "Content-Type: text/plain\\r\\n\\r"; wget -qO- $WEB_URL')
        (self.root / "cgi/page").chmod(0o755)
        self.up(f"""
            [service.web]
            IMAGE
            ports.http = {{ port = 80, publish = {port} }}
            user = "0"
            data = "web-data"
            volumes = {{ site = "/www" }}
            [service.front]
            IMAGE
            ports.http = 80
            env.BY_NAME = "http://web:80"
            volumes = {{ "./cgi" = "/www/cgi-bin" }}
        """)
        self.sh("web", "echo -n real > /www/index.html")
        check = 'test "$(busybox wget -qO- $FRONT_URL/cgi-bin/page)" = image'
        output = self.cli("--data-dir", "copy", "test", "--", "sh", "-c", check)
        self.assertIn(f"{port} is in use", output)
        self.assertIn("cgi read-only", output)
        load = f"""first=$($SYNOD_BINARY exec web -- hostname)
            for i in $(seq 200); do {check} || break; done
            until {check}; do sleep 0.1; done
            last=$($SYNOD_BINARY exec web -- hostname) && test $last != $first"""
        self.cli("rehearse", "--stop", "--faults", "kill-called", "--only", "web", "--", "sh", "-c", load)
        self.assertEqual(get(port), "real")
