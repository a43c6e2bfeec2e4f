"""An unmodified Spring Boot app reads its properties from Synod, and refreshes them without a restart.

`run` brings the app up with `synod test`, which then runs `check`.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

from client import output_of

MANIFEST = """
app = "spring"

[config.application]
file = "application.properties"

[config.orders]
file = "orders.yaml"
profiles = { prod = "orders-prod.yaml", eu = "orders-eu.yaml" }
active = "prod"

[service.orders]
run = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.io.tmpdir=.", "-jar", "orders.jar"]
ports.http = "auto"
health.ready = "http:/actuator/health"
files = { "orders.yaml" = "config.orders", "application.properties" = "config.application" }
reload = "http:/actuator/refresh"

[service.orders.env]
SERVER_ADDRESS = "127.0.0.1"
SERVER_PORT = "${instance.port}"
SPRING_APPLICATION_NAME = "orders"
SPRING_PROFILES_ACTIVE = "eu"
SPRING_CONFIG_IMPORT = "configserver:$${SYNOD_URL}/v1/spring"
SPRING_CLOUD_CONFIG_HEADERS_AUTHORIZATION = "Bearer $${SYNOD_TOKEN}"
MANAGEMENT_ENDPOINTS_WEB_EXPOSURE_INCLUDE = "health,refresh"
"""

FILES = {
    "app.toml": MANIFEST,
    "application.properties": "limit=1\ncity=Zürich\n",
    "orders.yaml": "limit: 10\nshop:\n  greeting: hello ${city}\n  tier: base\n  hosts: [a, b, c]\n",
    "orders-prod.yaml": "shop: { tier: prod, currency: USD }\n",
    "orders-eu.yaml": "shop: { currency: EUR, hosts: [d, e] }\n",
}


def run(synod: Path, jar: Path) -> str:
    """Returns a summary, or raises an error."""
    with tempfile.TemporaryDirectory(prefix="interop-") as folder:
        for name, text in FILES.items():
            Path(folder, name).write_text(text, encoding="utf-8")
        Path(folder, "orders.jar").symlink_to(jar)
        environment = dict(os.environ, SYNOD_DATA_DIR=f"{folder}/data", SYNOD_GATEWAY_PORT="0")
        output_of([synod, "test", "app.toml", "--", sys.executable, __file__, synod], environment, 300, folder)
        return "read four layers, and refreshed three times in one process"


def settings() -> Any:
    """Returns the values that the app's bean holds."""
    with urllib.request.urlopen(os.environ["ORDERS_URL"] + "/settings", timeout=60) as response:
        return json.load(response)


def check(synod: str) -> None:
    """Checks that the app has each change as soon as the command has finished."""
    pid = settings()["pid"]
    for command, limit, city in [
        (["ls"], 10, "Zürich"),
        (["set", "orders.limit", "20"], 20, "Zürich"),
        (["set", "application.city", "東京"], 20, "東京"),
        (["rollback", "orders"], 10, "東京"),
    ]:
        output_of([synod, "config", *command], os.environ, 120)
        shop = {"greeting": f"hello {city}", "currency": "EUR", "tier": "prod", "hosts": ["d", "e"]}
        actual, expected = settings(), {"limit": limit, "shop": shop, "pid": pid}
        if actual != expected:
            message = f"after {command}: expected {expected}, got {actual}"
            raise AssertionError(message)


if __name__ == "__main__":
    check(sys.argv[1])
