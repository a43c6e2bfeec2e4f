"""A volume provisioner for the test node: `volumes.py DIRECTORY`.

It gives each claim a `local` volume, because the kubelet does not apply `fsGroup` to `hostPath` volumes.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "synod.test/local",
}
CLAIMS = "/api/v1/persistentvolumeclaims?watch=true&timeoutSeconds=60"


def apply(item: dict[str, Any]) -> None:
    command = ["kubectl", "apply", "--server-side", "--validate=false", "-f", "-"]
    subprocess.run(command, input=json.dumps(item), text=True, check=False)


def volume(claim: dict[str, Any], directory: Path) -> dict[str, Any]:
    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": directory.name},
        "spec": {
            "storageClassName": "local",
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "local": {"path": str(directory)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        },
    }


def provision(root: Path) -> None:
    """Follows one watch, which begins with all existing claims."""
    with subprocess.Popen(["kubectl", "get", "--raw", CLAIMS], stdout=subprocess.PIPE, text=True) as watch:
        for line in watch.stdout or []:
            event = json.loads(line) if line.endswith("\n") else {}
            if event.get("type") != "ADDED":
                continue
            claim = event["object"]
            if claim["spec"].get("storageClassName", "local") == "local" and not claim["spec"].get("volumeName"):
                directory = root / f"pvc-{claim['metadata']['uid']}"
                directory.mkdir(parents=True, exist_ok=True)
                apply(volume(claim, directory))


if __name__ == "__main__":
    apply(STORAGE_CLASS)
    while True:
        provision(Path(sys.argv[1]))
        time.sleep(1)  # The API server may be down.
