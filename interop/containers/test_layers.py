"""Unpacking and pruning layers."""

import gzip
import hashlib
import json
import pathlib
import platform
import shutil
import struct
import tarfile
from concurrent.futures import ThreadPoolExecutor

from harness import ContainerCase

MTIME = 1_000_000_000
# Version 2, effective, with CAP_NET_BIND_SERVICE permitted.
CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0).decode()


def entry(name, content=b"", **fields):
    info = tarfile.TarInfo(name)
    info.size, info.mode, info.mtime = len(content), 0o755, MTIME
    for field, value in fields.items():
        setattr(info, field, value)
    return info.tobuf(tarfile.PAX_FORMAT) + content + bytes(-len(content) % 512)


def layers():
    """Returns 127 layers, the most that Docker builds."""
    busybox = pathlib.Path(shutil.which("busybox")).read_bytes()
    base = [
        entry("bin/sh", busybox),
        entry("bin/grep", busybox, pax_headers={"SCHILY.xattr.security.capability": CAPABILITY}),
        entry("tmp", type=tarfile.DIRTYPE, mode=0o1777),
        entry("private", type=tarfile.DIRTYPE, mode=0o700, uid=70, gid=71),
        entry("private/file", uid=70, gid=71, mode=0o4750),
        entry("private/link", type=tarfile.LNKTYPE, linkname="private/file"),
        *map(entry, ["a/kept", "a/removed", "b/old"]),
    ]
    changes = [
        entry("/tmp/GlobalHead.1", b"13 comment=a\n", type=tarfile.XGLTYPE),
        *map(entry, ["a/.wh.removed", "b/new", "b/.wh..wh..opq"]),
    ]
    # `umoci insert` ends a layer without padding.
    unpadded = entry("a/unpadded", b"text").rstrip(b"\0")
    return [b"".join(base), b"".join(changes), unpadded, *(entry(f"many/{n}") for n in range(124))]


def save(path, layers, claimed=None):
    """Writes an archive as `docker save` does, with the diff ids of the `claimed` layers."""
    ids = ["sha256:" + hashlib.sha256(layer).hexdigest() for layer in claimed or layers]
    files = {f"{n}/layer.tar": layer for n, layer in enumerate(layers)}
    manifest = [{"Config": "config.json", "RepoTags": ["layers:1"], "Layers": list(files)}]
    config = {"os": "linux", "architecture": platform.machine(), "rootfs": {"diff_ids": ids}}
    files["config.json"] = json.dumps(config).encode()
    files["manifest.json"] = json.dumps(manifest).encode()
    path.write_bytes(gzip.compress(b"".join(entry(*file) for file in files.items()), 1))


class LayerTest(ContainerCase):
    def stored(self):
        return list(self.data.glob("images/*/*"))

    def test_layers_combine_and_stay_while_they_are_used(self):
        save(self.root / "image.tar", layers())
        self.up("""
            app = "layers"
            [service.main]
            image = "archive:image.tar"
            user = "70"
            network = "none"
            run = ["/bin/sh", "-c", "sleep 1000"]""")
        self.assertEqual(self.json("image", "prune", "--all", "--releases")["layers"], 0)
        script = """echo a/* b/*; ls many | wc -l; stat -c '%u:%g %a %Y' tmp private private/link
                    stat -c %h private/file; /bin/grep CapEff /proc/self/status"""
        self.assertEqual(self.cli("exec", "main", "--", "/bin/sh", "-c", script).splitlines(), [
            "a/kept a/unpadded b/new", "124", f"0:0 1777 {MTIME}", f"70:71 700 {MTIME}", f"70:71 4750 {MTIME}",
            "2", "CapEff:\t0000000000000400"])
        self.cli("down")
        self.assertEqual(self.json("image", "prune", "--all", "--releases")["layers"], 127)
        self.assertEqual(self.stored(), [])

    def test_a_rejected_layer_leaves_nothing(self):
        base = layers()[0]
        save(self.root / "changed.tar", [base + entry("extra")], claimed=[base])
        self.assertIn(hashlib.sha256(base).hexdigest(), self.cli("image", "load", "changed.tar", status=1))
        save(self.root / "parent.tar", [base + entry("../file")])
        self.assertIn("../file", self.cli("image", "load", "parent.tar", status=1))
        self.assertEqual(self.stored(), [])

    def test_concurrent_loads_share_layers(self):
        save(self.root / "image.tar", layers()[:5])
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda _: self.cli("image", "load", "image.tar"), range(3)))
        self.assertEqual(list(self.data.glob("images/tmp/*")), [])
        self.assertEqual(self.json("image", "prune", "--all")["layers"], 5)
