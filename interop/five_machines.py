"""Three servers and two workers, set up as docs/machines/setup.md says, run the shop under load.

    python3 interop/five_machines.py target/release/synod [NODE..]

Each named machine, by default all five, is upgraded, drained, killed and cut off. Then the commands of the runbook run.
A capture of the network must show nothing in clear. The shop's programs must be beside the binary, or in $SHOP_BIN.
"""

import mmap
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from client import output_of
from fleet.cluster import NODES, ROOT, Cluster, wait_until
from fleet.faults import FAULTS, occupy
from fleet.load import CARD, Load
from runbook import NAMESPACES

SECRET, PASSWORD, CANARY = "a-key-that-signs-the-payments-0123", "a-password-in-the-manifest", "sent-in-clear"
UP = "up shop/app.toml --profile cluster --detach"


def deploy(cluster: Cluster, programs: Path) -> None:
    shop = shutil.copytree(ROOT / "examples/shop", cluster.folder / "laptop/home/shop")
    with (shop / "app.toml").open("a") as manifest:
        manifest.write(f'[profile.cluster.vars]\nbuild = "true"\nbin = "{programs}"\ndist = "../dist"\n')
        manifest.write(f'[profile.cluster.service.payment.env]\nPASSWORD = "{PASSWORD}"\n')
    cluster.remote(UP)
    cluster.must("laptop", f"cd shop; printf {SECRET} | synod --context prod secret set payment-key")
    assert PASSWORD in cluster.remote("exec shop/payment -- printenv PASSWORD")
    cluster.remote("stop shop/list")
    cluster.remote("data move shop/list --to w2")
    cluster.must("s1", "synod data export shop/list list.tar")
    cluster.remote(UP)


def follow_runbook(cluster: Cluster) -> None:
    for name, heading in [("w1", "A lost worker"), ("s3", "A lost server"), ("w2", "A lost data node")]:
        cluster.lose(name)
        cluster.follow("runbook.md", heading)
    request = "curl -sSf -H 'Host: list.shop.localhost' http://127.0.0.1:8080/orders"
    wait_until("the new server reaches the list", lambda: cluster.run("s3", request)[0] == 0)


def check_capture(cluster: Cluster, path: Path) -> None:
    def contains(text: str) -> bool:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as packets:
            return packets.find(text.encode()) >= 0

    cluster.must("w1", f"bash -c 'echo {CANARY} > /dev/udp/{cluster.addresses['s1']}/9'")
    wait_until("the capture shows a packet that was sent in clear", lambda: contains(CANARY))
    found = [text for text in [SECRET, PASSWORD, CARD, "HTTP/1.1", "sticker", "PRIVATE KEY", "jobs/shop"] if contains(text)]
    assert not found, f"the capture shows {found}"


def exercise(cluster: Cluster, programs: Path, names: list[str]) -> None:
    capture = cluster.folder / "capture"
    tcpdump = subprocess.Popen(["tcpdump", "-i", "hub", "-U", "-B", "65536", "-Z", "root", "-w", capture], stderr=subprocess.PIPE)
    assert tcpdump.stderr and b"listening" in tcpdump.stderr.readline()
    cluster.follow("setup.md")
    deploy(cluster, programs)
    load = Load(cluster)
    for name in names:
        for fault in FAULTS:
            print(f"{fault.__name__} {name}: ", end="", flush=True)
            occupy(cluster, load, name)
            print(fault(cluster, load, name), flush=True)
    load.finish()
    follow_runbook(cluster)
    check_capture(cluster, capture)
    print(f"{len(names) * len(FAULTS)} faults, {load.successes.total()} requests, {len(load.orders)} orders in balance")


def within(synod: Path, folder: Path, names: list[str]) -> None:
    cluster = Cluster(folder, synod)
    try:
        exercise(cluster, Path(os.environ.get("SHOP_BIN", synod.parent)), names)
    except AssertionError:
        print(cluster.run("laptop", "synod --context prod ps")[1], cluster.journals(), flush=True)
        raise
    finally:
        # The end of the namespaces would leave the instances' cgroups behind.
        for name in NODES:
            cluster.run(name, "synod cluster leave --force")


def run(synod: Path, names: list[str]) -> str:
    if os.geteuid() != 0 or subprocess.run([*NAMESPACES, "true"], check=False).returncode != 0:
        return "SKIPPED: it needs root, and namespaces"
    # The shell is the first process, and reaps orphans.
    init = ["bash", "-c", '"$@"; exit $?', "init"]
    with tempfile.TemporaryDirectory() as folder:
        return output_of([*NAMESPACES, *init, sys.executable, __file__, "--within", synod, folder, *names], os.environ, 1800)


if __name__ == "__main__":
    if sys.argv[1] == "--within":
        within(Path(sys.argv[2]), Path(sys.argv[3]), sys.argv[4:])
    else:
        print(run(Path(sys.argv[1]).resolve(), sys.argv[2:] or NODES))
