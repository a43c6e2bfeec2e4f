"""A container's process, defaults, signals and `exec`, and the sandbox, under crun and runc."""

import functools
import io
import json
import os
import pathlib
import pty
import select
import shutil
import signal
import subprocess
import tarfile

from harness import ContainerCase
from mock_registry import ARCHITECTURE, digest

SERVER = b"""trap 'echo reloaded' HUP
trap 'echo stopped > /out/$SYNOD_SERVICE; exit' USR1
echo "serving $1" > /dev/stdout
touch /dev/shm/ready
while :; do sleep 1000 & wait; done
"""
READY = 'health.ready = ["test", "-e", "/dev/shm/ready"]'


def pack(entries):
    """Packs files (bytes), links (text) and directories (None). User 70 owns `seed`."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, content in entries.items():
            entry = tarfile.TarInfo(name)
            entry.mode, entry.uid = 0o755, 70 if name.startswith("seed") else 0
            if isinstance(content, bytes):
                entry.size = len(content)
            else:
                entry.type, entry.linkname = (tarfile.SYMTYPE, content) if content else (tarfile.DIRTYPE, "")
            tar.addfile(entry, io.BytesIO(content) if entry.size else None)
    return archive.getvalue()


@functools.cache
def image():
    layer = pack({
        "bin/busybox": pathlib.Path(shutil.which("busybox")).read_bytes(),
        **{f"bin/{name}": "busybox" for name in ["sh", "sleep", "test"]},
        "users": b"root:x:0:0::/root:\napp:x:70:71::/seed:\n",
        "etc/passwd": "/users",
        "etc/group": b"extra:x:9:app\n",
        "seed": None,
        "seed/file": b"seeded\n",
        "link": "/seed",
        "server": SERVER,
    })
    config = {
        "architecture": ARCHITECTURE, "os": "linux", "rootfs": {"type": "layers", "diff_ids": [digest(layer)]},
        "config": {"Entrypoint": ["sh", "/server"], "Cmd": ["default"], "User": "app", "WorkingDir": "/work",
                   "Env": ["FROM=image"], "StopSignal": "SIGUSR1"},
    }
    manifest = [{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": ["runtime:1"]}]
    return pack({"layer.tar": layer, "config.json": json.dumps(config).encode(),
                 "manifest.json": json.dumps(manifest).encode()})


def service(name, *lines):
    return "\n".join([f"[service.{name}]", 'image = "archive:image.tar"', *lines])


class Runc(ContainerCase):
    runtime = "runc"

    def setUp(self):
        super().setUp()
        self.variables.update(SYNOD_OCI_RUNTIME=self.runtime, SYNOD_DATA_DIR=str(self.data))
        (self.root / "image.tar").write_bytes(image())
        (self.root / "out").mkdir()
        (self.root / "out").chmod(0o777)

    def up(self, *parts, status=0):
        return super().up("\n".join(['app = "box"', *parts]), status=status)

    def sh(self, name, script, status=0):
        return self.cli("exec", name, "--", "sh", "-c", script, status=status).strip()

    def until(self, read, expected):
        self.wait_for(lambda: expected in read())

    def test_container_follows_its_image_with_safe_defaults(self):
        self.put("settings.toml", "level = 1")
        self.up(
            'secret.key.generate = "32B"', 'config.settings.file = "settings.toml"',
            service("web", READY, 'hostname = "front"', 'env.KEY = "${secret.key}"', "ulimits.nofile = 99",
                    'files.settings = "config.settings"', 'reload = "signal:HUP"',
                    'volumes = { store = "/link", "./out" = "/out" }'),
            service("admin", READY, 'user = "root"', 'run = "own"', "init = false", "read_only = true",
                    'network = "none"', "resources.pids = 8", 'volumes = { "./out" = "/out" }'),
        )
        for name, script, expected in [
            ("web", "echo $(id -u) $(id -G) $HOME $PWD $FROM $HOSTNAME", "70 71 9 /seed /work image front"),
            ("web", "echo $(cat /proc/1/comm /etc/hostname) $(ulimit -n)", "init front 99"),
            ("web", "echo $(stat -c %u /seed /seed/file) $(cat /seed/file)", "70 70 seeded"),
            ("web", "echo $(grep -E 'CapEff|Seccomp:' /proc/1/status)", "CapEff: 0000000000000000 Seccomp: 2"),
            ("web", "echo $(ls /proc/self/fd)", "0 1 2 3"),
            ("admin", "echo $(cat /proc/1/comm; grep CapEff /proc/1/status)", "sh CapEff: 00000000a00425fb"),
            ("admin", "cat /proc/keys /proc/sys/net/ipv4/ip_unprivileged_port_start", "0"),
            ("admin", "grep -E ' (/|/proc/sys|/sys[^ ]*) [a-z0-9]+ rw' /proc/mounts | grep -v tmpfs; :", ""),
        ]:
            with self.subTest(script):
                self.assertEqual(self.sh(name, script), expected)
        self.assertIn("not permitted", self.sh("admin", "unshare -U true", status=1))
        found = subprocess.run(["grep", "-rlsFe", self.sh("web", "echo $KEY"), self.data], check=False, capture_output=True)
        self.assertEqual(found.stdout, b"")

        self.cli("config", "set", "settings.level", "2")
        for line in ["serving default", "serving own", "reloaded"]:
            self.until(lambda: self.cli("logs"), line)
        self.cli("down", "--volumes")
        self.assertEqual(sorted(os.listdir(self.root / "out")), ["admin", "web"])
        self.assertEqual(list(self.data.glob("instances/box/*/layer")), [])

    def test_exec_has_streams_exit_codes_and_a_terminal(self):
        self.up(service("web", READY, 'network = "host"'))
        self.sh("web", "exit 7", status=7)
        self.assertIn('cannot run "absent"', self.cli("exec", "web", "--", "absent", status=127))
        command = [os.environ["SYNOD_BINARY"], "exec", "box/web", "--", "sh", "-c"]
        data = os.urandom(1 << 20)
        result = subprocess.run([*command, "cat; echo e > /dev/stderr"], env=self.variables, input=data,
                                capture_output=True, check=False, timeout=30)
        self.assertEqual((result.stdout == data, result.stderr), (True, b"e\n"))

        with subprocess.Popen([*command, "tail -f /server; :"], env=self.variables, stdout=subprocess.PIPE) as process:
            process.stdout.readline()
            process.kill()
        self.until(lambda: self.sh("web", "ps | grep 'tai[l]' || echo gone"), "gone")

        pid, terminal = pty.fork()
        if pid == 0:
            resized = "timeout 30 sh -c 'until stty size 2>&1 | grep -q 111; do sleep 0.05; done'"
            os.execve(command[0], [*command, f"tty; read code; {resized} && exit $code"], self.variables)
        with open(terminal, "r+b", buffering=0) as stream:
            self.assertIn(b"/dev/pts/0", stream.readline())
            subprocess.run(["stty", "rows", "33", "cols", "111"], stdin=stream, check=True)
            stream.write(b"5\n")
            self.assertEqual(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 5)

    def test_sandbox_writes_only_its_own_directories(self):
        self.put("worker", "trap 'sleep 0.1; touch out/stopped; exit' TERM\n"
                           "sleep 1000 & touch /dev/shm/ready; wait")
        self.up("[service.worker]", 'run = ["sh", "-c", "sh worker; true"]', 'isolate = "sandbox"', READY)
        self.assertEqual(self.sh("worker", "touch /tmp/own ~/own; find ../data /run -type f ! -name '*resolv.conf'"), "")
        for path in ["/", "/etc"]:
            self.assertRegex(self.sh("worker", f"findmnt -no VFS-OPTIONS -T {path} | tail -1"), "^ro,")
        self.cli("down")
        self.assertEqual((self.root / "out/stopped").stat().st_uid, os.getuid())


class Crun(Runc):
    runtime = "crun"

    def test_container_dies_with_its_shim(self):
        self.up(service("web", READY), service("bare", READY, "init = false"))
        self.cli("daemon", "stop")
        records = list(self.data.glob("instances/box/*/start.json"))
        self.assertEqual(len(records), 2)
        for record in (json.loads(path.read_text()) for path in records):
            container = os.pidfd_open(record["instance"]["pid"])
            self.addCleanup(os.close, container)
            os.kill(record["shim"]["pid"], signal.SIGKILL)
            self.assertTrue(select.select([container], [], [], 30)[0])
        self.cli("down")
        self.assertEqual(list(self.data.glob("instances/box/*/layer")), [])

    def test_failures_name_their_cause(self):
        cases = {
            "code": ('entrypoint = ["sh", "-c", "exit 3"]', "code 3"),
            "signal": ('entrypoint = ["sh", "-c", "kill -SEGV 0"]', "signal 11"),
            "program": ('entrypoint = ["absent"]', 'cannot run "absent"'),
            "script": ('entrypoint = ["/server"]', "a script without"),
            "empty": ("entrypoint = []", "has no command"),
            "user": ('user = "nobody"', 'no entry "nobody"'),
            "mount": ('volumes = { "./out" = "/server" }', "files on files"),
        }
        self.up(*(service(name, line, 'kind = "task"', "restart.tries = 1") for name, (line, _) in cases.items()),
                status=1)
        for name, (_, reason) in cases.items():
            with self.subTest(name):
                self.until(lambda name=name: " ".join(self.cli("why", name, status=None).split()), reason)

    def test_doctor_names_the_runtime(self):
        self.assertIn(self.runtime, self.cli("doctor", "--containers"))
        self.variables["SYNOD_OCI_RUNTIME"] = "absent"
        self.assertIn("not installed", self.cli("doctor", "--containers", status=1))
