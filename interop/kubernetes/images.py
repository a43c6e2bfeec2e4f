"""Builds test images from this machine's programs."""

import functools
import hashlib
import io
import json
import os
import platform
import re
import tarfile
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from commands import request, run

REGISTRY = "127.0.0.1:5000"
PAUSE, WEB = f"{REGISTRY}/pause:1", f"{REGISTRY}/web:1"
LAYOUTS = tempfile.TemporaryDirectory()


def busybox_layer(files: Mapping[str, str | bytes]) -> bytes:
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as tar:
        def add(name: str, data: bytes = b"", kind: bytes = tarfile.REGTYPE, mode: int = 0o755, link: str = "") -> None:
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.type, entry.mode, entry.size, entry.linkname = kind, mode, len(data), link
            tar.addfile(entry, io.BytesIO(data))

        add("tmp", kind=tarfile.DIRTYPE, mode=0o1777)
        add("bin/busybox", Path("/bin/busybox").read_bytes())
        for name in run("/bin/busybox", "--list").split():
            if name != "busybox":
                add(f"bin/{name}", kind=tarfile.SYMTYPE, link="busybox")
        for name, content in sorted(files.items()):
            add(name, content.encode() if isinstance(content, str) else content)
    return packed.getvalue()


def layout(files: Mapping[str, str | bytes] | None = None, **config: Any) -> str:
    """Returns `oci:DIR` for busybox with `files` and `config`, such as Cmd."""
    root = Path(tempfile.mkdtemp(dir=LAYOUTS.name))
    (root / "blobs/sha256").mkdir(parents=True)

    def blob(kind: str, content: Any) -> dict[str, Any]:
        data = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = hashlib.sha256(data).hexdigest()
        (root / "blobs/sha256" / digest).write_bytes(data)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    layer = blob("layer.v1.tar", busybox_layer(files or {}))
    settings = blob("config.v1+json", {
        "os": "linux", "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()], "history": [{}],
        "config": {"Env": ["PATH=/usr/bin:/bin"], **config}, "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}})
    manifest = blob("manifest.v1+json", {"schemaVersion": 2, "config": settings, "layers": [layer]})
    (root / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [manifest]}))
    (root / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    return f"oci:{root}"


def push(source: str, reference: str) -> str:
    run("skopeo", "copy", "--preserve-digests", "--dest-tls-verify=false", source, f"docker://{reference}")
    return reference


def push_basic_images() -> None:
    files = {"www/index.html": "hello\n", "etc/passwd": "root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n"}
    for reference, command in [(PAUSE, "sleep 2147483647"), (WEB, "httpd -f -p 8080 -h /www")]:
        # Process 1 receives only the signals that it handles.
        push(layout(files, Cmd=["sh", "-c", f"trap 'exit 0' TERM INT; {command} & wait"]), reference)


def python() -> str:
    """Returns a substitute for `python:3-slim`, made from Debian's Python."""
    reference, program = f"{REGISTRY}/library/python:3-slim", Path("/usr/bin/python3")
    if "3-slim" in request(REGISTRY, "/v2/library/python/tags/list")[1]:
        return reference
    library = Path("/usr/lib", program.resolve().name)
    modules = [path for path in library.rglob("*") if path.is_file() and not re.search("/config-|/test/", str(path))]
    # Rust programs need libgcc, which Synod's own libraries include.
    linked = run("ldd", program, os.environ["SYNOD_BINARY"], *library.glob("lib-dynload/*.so"))
    paths = {program, *modules, *map(Path, re.findall(r"(/\S+) \(0x", linked))}
    files = {str(path): path.read_bytes() for path in paths}
    # The layer has no modification times. This flag makes Python use its bytecode without checking them (PEP 552).
    files |= {name: data[:4] + b"\1" + data[5:] for name, data in files.items() if name.endswith(".pyc")}
    return push(layout(files, Cmd=["python3"]), reference)


@functools.cache
def synod_image() -> str:
    """Returns the reference of $TEST_IMAGE, which is pushed first if it is an archive."""
    image = os.environ["TEST_IMAGE"]
    if not Path(image).is_file():
        return image
    return push(f"oci-archive:{image}", f"{REGISTRY}/synod:{Path(image).stat().st_mtime_ns}")
