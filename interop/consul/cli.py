"""The `consul` command."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Harness, Server, expect, wait_for


class Cli:
    def __init__(self, harness: Harness, server: Server) -> None:
        self.harness, self.server = harness, server
        self.command = ["env", f"CONSUL_HTTP_ADDR={server.address}", str(harness.program("consul"))]

    def __call__(self, words: str, *args: str, stdin: str = "", status: int = 0) -> str:
        return self.harness.run(*self.command, *words.split(), *args, stdin=stdin, status=status)


def run(harness: Harness) -> str:
    first, second, third = (Cli(harness, server) for server in harness.cluster())
    kv(first, second)
    move(first, Cli(harness, harness.cluster(1, consul=True)[0]))
    services(first, second)
    lock([first, second, third])
    watch(first, second)
    return "kv, export and import in both directions, catalog, services, members, maint, lock and watch"


def kv(writer: Cli, reader: Cli) -> None:
    writer("kv put -flags=42 app/db/host one")
    index = reader.server.get("/v1/kv/app/db/host")[0]["ModifyIndex"]
    writer(f"kv put -cas -modify-index={index} app/db/host two")
    writer(f"kv put -cas -modify-index={index} app/db/host three", status=1)
    writer("kv put app/name -", stdin="Zürich")
    expect(reader("kv get -recurse app"), "app/db/host:two\napp/name:Zürich")
    expect(reader("kv get -keys app/"), "app/db/\napp/name")
    writer("kv delete -recurse app")
    reader("kv get app/name", status=1)


def move(synod: Cli, consul: Cli) -> None:
    consul.server.put(f"/v1/kv/move/binary?flags={2**64 - 1}", bytes(range(256)))
    consul.server.put("/v1/kv/move/folder/")
    consul.server.put("/v1/kv/move/%C3%A4%20%25", b"x" * 512 * 1024)
    exported = consul("kv export")
    expect(len(json.loads(exported)), 3)
    for target in (synod, consul):
        target("kv delete -recurse move")
        target("kv import -", stdin=exported)
        assert target("kv export") == exported, "the export differs from the import"


def services(writer: Cli, reader: Cli) -> None:
    service = {"name": "db", "port": 5432, "check": {"ttl": "1h"}}
    Path("db.json").write_text(json.dumps({"service": service}))
    writer("services register db.json")
    writer("services register -name=web -port=80 -tag=v1 -meta=team=a")
    assert ["web", "v1"] in [line.split() for line in reader("catalog services -tags").splitlines()]
    expect(reader("catalog datacenters"), "dc1")
    everyone = ["n0", "n1", "n2"]
    for command, nodes in {"catalog nodes -service=db": ["n0"], "catalog nodes": everyone, "members": everyone}.items():
        expect([line.split()[0] for line in reader(command).splitlines()[1:]], nodes)
    writer("maint -enable -service=web -reason=upgrade")
    assert "upgrade" in writer("maint")
    writer("services deregister db.json")
    writer("services deregister -id=web")
    expect(set(reader("catalog services -node=n0").split()) & {"db", "web"}, set())


def lock(clients: list[Cli]) -> None:
    # `mkdir` fails if another process holds the lock.
    script = "mkdir held && sleep 0.1 && rmdir held && echo ran"
    with ThreadPoolExecutor() as pool:
        expect(list(pool.map(lambda cli: cli("lock -child-exit-code job", script), clients)), ["ran"] * 3)
    expect(clients[0]("lock -n=2 pool", script), "ran")


def watch(writer: Cli, reader: Cli) -> None:
    watches = {
        "key": "-key=dir/watched",
        "keyprefix": "-prefix=dir/",
        "services": "",
        "service": "-service=watched -passingonly=true",
        "checks": "-state=passing",
        "nodes": "",
    }
    for kind, flags in watches.items():
        handler = f"cat > {kind}.part && mv {kind}.part {kind}.json"
        reader.harness.spawn("watch", *reader.command, "watch", f"-type={kind}", *flags.split(), handler)

    def seen() -> list[str]:
        return [kind for kind in watches if "watched" in Path(f"{kind}.json").read_text()]

    wait_for(seen, [])
    writer.server.put("/v1/kv/dir/watched")
    writer.server.register("watched", "watched")
    writer.server.put("/v1/catalog/register", {"Node": "watched", "Address": "192.0.2.1"})
    wait_for(seen, list(watches))
    writer("kv delete dir/watched")
    writer.server.mark("watched", "fail")
    writer.server.put("/v1/catalog/deregister", {"Node": "watched"})
    wait_for(seen, ["services"])
