"""Libraries and programs that depend on Consul."""

import json
from pathlib import Path
from threading import Thread
from wsgiref.simple_server import WSGIRequestHandler, make_server
from wsgiref.types import StartResponse

from harness import Endpoint, Harness, expect, wait_for


class QuietHandler(WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


def serve_text(text: str) -> int:
    """Starts an HTTP server that always responds with `text`, and returns its port."""

    def respond(_: object, start: StartResponse) -> list[bytes]:
        start("200 OK", [("Content-Type", "text/plain")])
        return [text.encode()]

    server = make_server("127.0.0.1", 0, respond, handler_class=QuietHandler)
    Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def go_client(harness: Harness) -> str:
    output = ""
    for servers, selection in [(harness.cluster(), "skip"), (harness.cluster(1, acl=True), "run")]:
        addresses = [f"CONSUL_HTTP_ADDR={servers[0].address}", f"SECOND_HTTP_ADDR={servers[-1].address}"]
        flags = ["-test.v", "-test.timeout=100s", f"-test.{selection}=ACL"]
        output += harness.run("env", *addresses, harness.clients / "consul-client/client.test", *flags)
    return f"{output.count('--- PASS')} tests"


def prometheus(harness: Harness) -> str:
    writer, reader, _ = harness.cluster()
    labels = [f"__meta_consul_{name}" for name in ("dc", "node", "service_id", "service_metadata_team", "health")]
    job = {
        "job_name": "consul",
        "consul_sd_configs": [{"server": reader.address, "tags": ["metrics"], "refresh_interval": "200ms"}],
        "relabel_configs": [{"source_labels": labels, "target_label": "instance"}],
    }
    Path("prometheus.yml").write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
    api = Endpoint(9090)

    def register(name: str, tag: str) -> None:
        writer.register(name, name, Port=serve_text("sales 1\n"), Tags=[tag], Meta={"team": "shop"})

    def targets() -> dict[str, str]:
        active = api.get("/api/v1/targets")["data"]["activeTargets"]
        return {target["labels"]["instance"]: target["health"] for target in active}

    register("a", "metrics")
    register("b", "metrics")
    register("hidden", "other")
    harness.spawn("prometheus", harness.program("prometheus"), f"--web.listen-address={api.address}")
    wait_for(targets, {"dc1;n0;a;shop;passing": "up", "dc1;n0;b;shop;passing": "up"})
    writer.put("/v1/agent/service/deregister/a")
    writer.mark("b", "fail")
    register("c", "metrics")
    wait_for(targets, {"dc1;n0;b;shop;critical": "up", "dc1;n0;c;shop;passing": "up"})
    return "scraped tagged instances, and followed a registration, a failure and a deregistration"


def traefik(harness: Harness) -> str:
    writer, reader, _ = harness.cluster()
    proxy = Endpoint(8000)
    options = [f"endpoint.address={reader.address}", "exposedByDefault=false", "watch=true"]
    flags = [f"--providers.consulcatalog.{option}" for option in options]
    flags += ["--global.checkNewVersion=false", "--providers.providersThrottleDuration=100ms"]
    harness.spawn("traefik", harness.program("traefik"), f"--entrypoints.web.address={proxy.address}", *flags)

    def backends() -> set[str]:
        return {proxy.get("/shop") for _ in range(6)}

    wait_for(lambda: proxy.send("GET", "/shop").status, 404)
    tags = ["traefik.enable=true", "traefik.http.routers.shop.rule=Path(`/shop`)"]
    for name in "ab":
        writer.register("shop", name, Port=serve_text(name), Tags=tags)
    wait_for(backends, {"a", "b"})
    writer.mark("a", "fail")
    wait_for(backends, {"b"})
    writer.mark("a", "pass")
    writer.put("/v1/agent/service/deregister/b")
    wait_for(backends, {"a"})
    return "routed by tags, and followed a failure, a recovery and a deregistration"


def spring(harness: Harness) -> str:
    agent, other, _ = harness.cluster()
    app = Endpoint(8080)
    for key, value in {"application/city": "Bern", "application/limit": "1", "billing,eu/limit": "2"}.items():
        other.put(f"/v1/kv/config/{key}", value.encode())
    other.register("stock", "stock", Address="192.0.2.1", Port=81)
    Path("application.properties").write_text(f"""
        server.port={app.port}
        spring.application.name=billing
        spring.profiles.active=eu
        spring.config.import=consul:
        spring.cloud.consul.host=127.0.0.1
        spring.cloud.consul.port={agent.port}
        spring.cloud.consul.config.watch.wait-time=1
        spring.cloud.consul.discovery.hostname=localhost
        spring.cloud.consul.discovery.health-check-interval=1s
        spring.cloud.consul.discovery.query-passing=true
    """)
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Djava.io.tmpdir=."]
    process = harness.spawn("spring", *java, "-jar", harness.clients / "consul-spring/target/billing.jar")
    wait_for(lambda: len(other.get("/v1/health/service/billing?passing")), 1)
    wait_for(lambda: app.get("/services/billing"), ["http://localhost:8080"])
    expect(set(app.get("/services")) - {"consul"}, {"billing", "stock"})
    expect(app.get("/services/stock"), ["http://192.0.2.1:81"])
    other.mark("stock", "fail")
    expect(app.get("/services/stock"), [])
    expect([app.get("/property/city"), app.get("/property/limit")], ["Bern", "2"])
    other.put("/v1/kv/config/billing,eu/limit", b"3")
    wait_for(lambda: app.get("/property/limit"), "3")
    process.terminate()
    wait_for(lambda: other.get("/v1/catalog/service/billing"), [])
    return "registered, passed its check, discovered a service, refreshed its configuration and deregistered"


def patroni(harness: Harness) -> str:
    # `main.py` puts the parent directory on the path of the isolated process only.
    import patroni_failover  # type: ignore[import-not-found]

    servers = harness.cluster()
    # Patroni connects to one agent only, so each gets a server that will not be killed.
    wait_for(lambda: bool(servers[0].get("/v1/status/leader")), True)
    leader_address = servers[0].get("/v1/status/leader")
    [leader] = [server for server in servers if leader_address.endswith(f":{server.port + 2}")]
    servers.remove(leader)
    options = {"register_service": True, "service_check_interval": "1s"}
    stores = [{"consul": {"host": server.address, **options}} for server in servers]

    def check_catalog() -> None:
        path = "/v1/health/service/shop?passing&tag=primary"
        wait_for(lambda: [entry["Service"]["ID"] for entry in servers[0].get(path)], ["shop/bob"])

    return str(patroni_failover.run_pair(stores, leader.process.kill, check_catalog))
