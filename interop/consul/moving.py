"""Follows docs/discovery/acl.md and moving.md: creates tokens with the `consul` command, and migrates keys."""

from pathlib import Path
from urllib.parse import quote

from harness import Harness, expect

# Exit codes of `synod`.
CONFLICT = 4
DENIED = 6


def save_secret(file: str, output: str) -> str:
    secret = output.split("SecretID:")[1].split()[0]
    Path(file).write_text(secret)
    return secret


def run(harness: Harness) -> str:
    [source], [target] = harness.cluster(1, consul=True), harness.cluster(1, acl=True)
    consul, address = harness.program("consul"), f"-http-addr={target.address}"
    root = save_secret("root", harness.run(consul, "acl", "bootstrap", address))

    def acl(kind: str, verb: str, *flags: str) -> str:
        return harness.run(consul, "acl", kind, verb, address, "-token-file=root", *flags)

    def migrate(*flags: str, status: int = 0) -> None:
        ends = [f"--from=consul://{source.address}", f"--to=http://{target.address}"]
        harness.run(harness.synod, "migrate", *ends, *flags, status=status)

    def are_equal() -> bool:
        both = [source.get("/v1/kv/?recurse"), target.get(f"/v1/kv/?recurse&token={root}")]
        old, new = ([(entry["Key"], entry["Value"], entry["Flags"]) for entry in entries] for entries in both)
        return old == new

    acl("policy", "create", "-name=app", '-rules=key_prefix "app/" { policy = "write" }')
    save_secret("app", acl("token", "create", "-policy-name=app"))
    values = {f"app/{n}": bytes(range(200, 200 + n)) for n in range(40)}
    for key, value in {**values, "folder/": b"", "é +%?#": b"x" * 512 * 1024}.items():
        source.put(f"/v1/kv/{quote(key)}?flags={2**64 - 1 - len(value)}", value)

    migrate("--to-token-file=app", "--prefix=app/")
    expect(len(target.get(f"/v1/kv/?keys&token={root}")), len(values))
    migrate("--to-token-file=root")
    assert are_equal()

    source.put("/v1/kv/app/1", b"changed")
    source.call("DELETE", "/v1/kv/app/2")
    migrate("--to-token-file=root", status=CONFLICT)
    migrate("--to-token-file=app", "--replace", status=DENIED)
    assert not are_equal()
    migrate("--to-token-file=root", "--replace")
    assert are_equal()

    expect(target.send("GET", "/v1/kv/app/1").status, 403)
    acl("token", "update", "-id=00000000-0000-0000-0000-000000000002", "-policy-name=app")
    expect(target.get("/v1/kv/app/1?raw"), "changed")
    return "consul acl, and synod migrate from Consul"
