"""Runs the container tests as root and as an ordinary user, in namespaces without a route out.

As root: SYNOD_BINARY=... python3 harness.py [--only root|user] [unittest arguments]
"""

import hashlib
import io
import json
import os
import pathlib
import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import unittest

USER_ID = 54321
# The shell stays process 1 and reaps orphans. Tests may rewrite /etc/resolv.conf and bind any port.
SETUP = f"""
ip link set lo up
echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs -o mode=755 tmpfs /var/lib
cp -a /etc /run/etc
mount --bind /run/etc /etc
install -m 666 /dev/null /etc/resolv.conf
echo "tester:x:{USER_ID}:{USER_ID}::$HOME:/bin/sh" >>/etc/passwd
echo tester:x:{USER_ID}: >>/etc/group
echo tester:1000000:65536 | tee /etc/subuid >/etc/subgid
"$@" &
wait $!
"""


class ContainerCase(unittest.TestCase):
    """Gives each test a project directory, `self.root`, and a data directory, `self.data`."""

    def setUp(self):
        if "IN_TEST_NAMESPACES" not in os.environ:
            self.fail("run this test through harness.py")
        base = pathlib.Path(tempfile.mkdtemp())
        base.chmod(0o755)
        self.root, self.data = base / "project", base / "data"
        self.root.mkdir()
        self.variables = dict(os.environ)
        self.addCleanup(self.cli, "down", "--volumes", status=None)

    def put(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def cli(self, *args, status=0, **variables):
        """Checks the exit status unless it is None, and returns all output."""
        env = {**self.variables, "SYNOD_DATA_DIR": str(self.data), **variables}
        result = subprocess.run([os.environ["SYNOD_BINARY"], *args], cwd=self.root, env=env, text=True, timeout=180,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, check=False, stderr=subprocess.STDOUT)
        if status is not None:
            self.assertEqual(result.returncode, status, result.stdout)
        return result.stdout

    def json(self, *args):
        return json.loads(self.cli(*args, "--output", "json"))

    def up(self, manifest, **options):
        self.put("app.toml", manifest)
        return self.cli("up", "--detach", "--wait", "60s", **options)

    def wait_for(self, condition):
        deadline = time.monotonic() + 60
        while not (value := condition()):
            self.assertLess(time.monotonic(), deadline, "timed out")
            time.sleep(0.02)
        return value

    def image(self, files=None, **config):
        """Returns `oci:DIR` for busybox with `files` (path to text or bytes) and `config` (such as Cmd)."""
        layout = pathlib.Path(tempfile.mkdtemp())
        (layout / "blobs/sha256").mkdir(parents=True)

        def blob(kind, data):
            data = data if isinstance(data, bytes) else json.dumps(data).encode()
            digest = hashlib.sha256(data).hexdigest()
            (layout / "blobs/sha256" / digest).write_bytes(data)
            return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

        layer = blob("layer.v1.tar", busybox_layer(files or {}))
        config = blob("config.v1+json", {
            "os": "linux", "history": [{}], "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "config": {"Env": ["PATH=/bin"], **config}, "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}})
        manifest = blob("manifest.v1+json", {"schemaVersion": 2, "config": config, "layers": [layer]})
        (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [manifest]}))
        (layout / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
        return f"oci:{layout}"


def busybox_layer(files):
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as tar:
        def add(name, data=b"", **fields):
            entry = tarfile.TarInfo(name.lstrip("/"))
            for field, value in {"mode": 0o755, "size": len(data), **fields}.items():
                setattr(entry, field, value)
            tar.addfile(entry, io.BytesIO(data))

        add("tmp", type=tarfile.DIRTYPE, mode=0o1777)
        add("bin/busybox", pathlib.Path(shutil.which("busybox")).read_bytes())
        for name in subprocess.check_output(["busybox", "--list"], text=True).split():
            if name != "busybox":
                add(f"bin/{name}", type=tarfile.SYMTYPE, linkname="busybox")
        for name, text in files.items():
            add(name, text if isinstance(text, bytes) else text.encode())
    return packed.getvalue()


def run_as(user_id, arguments):
    """Copies the tests and the binary, because an ordinary user may not be able to read them."""
    with tempfile.TemporaryDirectory() as base:
        os.chmod(base, 0o755)
        tests = shutil.copytree(pathlib.Path(__file__).parent, f"{base}/tests")
        os.mkdir(home := f"{base}/home")
        os.chown(home, user_id, user_id)
        if nginx := shutil.which("nginx"):
            shutil.copy(nginx, base)
        env = {"HOME": home, "TMPDIR": home, "PATH": f"{base}:/usr/sbin:/usr/bin:{os.environ['PATH']}",
               "SYNOD_BINARY": shutil.copy(os.environ["SYNOD_BINARY"], f"{base}/synod"), "IN_TEST_NAMESPACES": "1"}
        print(f"as user {user_id}", flush=True)
        return subprocess.call(["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", SETUP, "sh",
                                "setpriv", f"--reuid={user_id}", f"--regid={user_id}", "--clear-groups",
                                "python3", "-m", "unittest", *arguments], cwd=tests, env=env)


if __name__ == "__main__":
    users, arguments = {"root": 0, "user": USER_ID}, sys.argv[1:]
    if arguments[:1] == ["--only"]:
        users, arguments = {arguments[1]: users[arguments[1]]}, arguments[2:]
    sys.exit(max(abs(run_as(user_id, arguments)) for user_id in users.values()))
