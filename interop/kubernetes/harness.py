"""The base class and the runner of the Kubernetes tests. `cargo xtask kubernetes [MODULE...]` runs them on a new node.

SYNOD_BINARY is the program, and TEST_IMAGE is its image: a reference or an OCI archive. With TEST_NAMESPACE, the tests
use the current cluster, such as one that node.py started, and leave their installation in that namespace.
"""

import json
import os
import subprocess
import sys
import tempfile
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, ClassVar

import node
from commands import get, kubectl, request, run, wait_for
from images import REGISTRY, WEB, synod_image

__all__ = ["REGISTRY", "ROOT", "WEB", "KubeCase", "get", "kubectl", "request", "run", "synod_image", "wait_for"]

ROOT = Path(__file__).resolve().parents[2]
CONTEXT = "prod"
SHARED_HOME = tempfile.TemporaryDirectory()
# The tests mostly wait for the kubelet.
AT_ONCE = 3
# This module kills the API server.
ALONE = "test_shop"


class KubeCase(unittest.TestCase):
    """Gives each test a project directory, `root`, and a `namespace`.

    By default, the tests of a module share an installation. Without `shared`, each gets an empty `restricted` namespace.
    """

    shared = True
    is_installed: ClassVar[bool] = False

    def setUp(self) -> None:
        base = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root = base / "project"
        self.root.mkdir()
        self.namespace = os.environ["TEST_NAMESPACE"]
        home = SHARED_HOME.name if self.shared else base
        self.variables = {**os.environ, "SYNOD_DATA_DIR": f"{home}/data", "XDG_CONFIG_HOME": f"{home}/config",
                          "SYNOD_CONTEXT": CONTEXT}
        if not self.shared:
            self.namespace += f"-{uuid.uuid4().hex[:6]}"
            kubectl("create", "namespace", self.namespace)
            self.addCleanup(kubectl, "delete", "namespace", self.namespace, "--wait=false")
            kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")
        elif not KubeCase.is_installed:
            kubectl("create", "namespace", self.namespace, status=None)
            self.install()
            KubeCase.is_installed = True

    def put(self, name: str, text: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def cli(self, *args: str, status: int | None = 0, stdin: str = "", stderr: bool = True) -> str:
        variables = dict(self.variables)
        if args[0] in ("kube", "export"):
            variables.pop("SYNOD_CONTEXT", None)
        return run(os.environ["SYNOD_BINARY"], *args, status=status, stdin=stdin, stderr=stderr, cwd=self.root, env=variables)

    def json(self, *args: str, status: int | None = 0) -> Any:
        return json.loads(self.cli(*args, "--output", "json", status=status, stderr=False))

    def install(self, *flags: str, status: int | None = 0) -> str:
        defaults = {"--namespace": self.namespace, "--name": CONTEXT, "--servers": "1", "--gateways": "1",
                    "--image": synod_image(), "--registry": f"{REGISTRY}/{self.namespace}", "--service-type": "ClusterIP"}
        rest = [f"{flag}={value}" for flag, value in defaults.items() if flag not in flags]
        return self.cli("kube", "install", *flags, *rest, status=status)

    def up(self, manifest: str, *args: str, status: int | None = 0) -> str:
        self.put("app.toml", manifest)
        if self.shared:
            self.addCleanup(self.cli, "down", "--volumes", status=None)
        wait = [] if "--wait" in args else ["--wait", "3m"]
        return self.cli("up", "--detach", *wait, *args, status=status)

    def kubectl(self, *args: str, stdin: str = "", status: int | None = 0) -> str:
        return kubectl("--namespace", self.namespace, *args, stdin=stdin, status=status)

    def get(self, *args: str) -> Any:
        return get("--namespace", self.namespace, *args)

    def gateway(self) -> str:
        return f"{self.get('service', 'synod-gateway')['spec']['clusterIP']}:80"


def run_module(name: str) -> bool:
    """Runs a module or one of its tests in a namespace of its own."""
    namespace = f"test-{uuid.uuid4().hex[:6]}"
    result = subprocess.run([sys.executable, __file__, name], env={**os.environ, "TEST_NAMESPACE": namespace},
                            check=False, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    print(f"== {name}\n{result.stdout}", flush=True)
    kubectl("delete", "namespace", namespace, "--wait=false", status=None)
    return result.returncode == 0


def main(names: list[str]) -> int:
    if "TEST_NAMESPACE" in os.environ:
        unittest.main(module=None, argv=[__file__, *names])
    if "TEST_NODE_DIR" not in os.environ:
        return node.run_in_new_cluster([sys.executable, __file__, *names])
    names = names or sorted(path.stem for path in node.HERE.glob("test_*.py"))
    last = [name for name in names if name.startswith(ALONE)]
    with ThreadPoolExecutor(AT_ONCE) as pool:
        results = list(pool.map(run_module, [name for name in names if name not in last]))
    return int(not all([*results, *map(run_module, last)]))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
