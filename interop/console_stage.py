"""What the console's browser tests and its benchmark share: a daemon of their own, the shop under load, and Chromium."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import random
import shutil
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from client import output_of
from playwright.sync_api import Browser, Page, sync_playwright

SHOP = Path(__file__).parent.parent / "examples/shop"
CARDS = ["4242 4242 4242 4242"] * 3 + ["4000 0000 0000 0002"]
PATIENCE_MS = 60_000


class Stage:
    """A daemon in a temporary directory, with a copy of the shop beside it."""

    def __init__(self, synod: Path, folder: Path) -> None:
        self.program, self.folder = synod, folder
        self.environment = dict(os.environ, SYNOD_DATA_DIR=str(folder / "data"), SYNOD_GATEWAY_PORT="0")
        self.manifest = Path(shutil.copytree(SHOP, folder / "shop")) / "app.toml"

    def synod(self, *words: str | Path) -> str:
        return output_of([self.program, *words], self.environment, 120, self.folder)

    def up(self) -> str:
        """Applies the shop, whose programs are in SHOP_BIN or beside Synod's."""
        programs = os.environ.get("SHOP_BIN", self.program.parent)
        variables = ["--var", "build=true", "--var", f"bin={programs}"]
        return self.synod("up", "--detach", *variables, self.manifest)

    def link(self, *options: str) -> str:
        return json.loads(self.synod("console", "--output", "json", *options))["url"]

    def gateway_port(self) -> int:
        return json.loads(self.synod("ps", "--output", "json"))["gateway_port"]

    @contextlib.contextmanager
    def load(self, per_second: float) -> Iterator[None]:
        """Buyers, who look and order."""
        port, over = self.gateway_port(), threading.Event()

        def buy() -> None:
            while not over.wait(random.expovariate(per_second)):
                order = {"lines": [{"sku": "sticker", "quantity": 1}], "card": random.choice(CARDS), "address": "1 Main Street"}
                path = random.choice(["/api/goods"] * 4 + ["/api/orders", "/api/tally", "/pages/activity", None])
                with contextlib.suppress(OSError, ValueError, KeyError, http.client.HTTPException):
                    if path:
                        ask(port, "shop.localhost", "GET", path)
                    else:
                        place(port, order)

        buyers = threading.Thread(target=buy)
        buyers.start()
        try:
            yield
        finally:
            over.set()
            buyers.join()


def ask(port: int, host: str, method: str, path: str, body: str | None = None) -> int:
    """The status of a request to the gateway."""
    return exchange(port, host, method, path, body)[0]


def place(port: int, order: dict) -> None:
    """Logs in as a new customer, and orders."""
    login = json.dumps({"name": f"buyer-{random.getrandbits(32)}"})
    token = json.loads(exchange(port, "shop.localhost", "POST", "/api/login", login)[1])["token"]
    exchange(port, "shop.localhost", "POST", "/api/orders", json.dumps(order), Authorization=f"Bearer {token}")


def exchange(port: int, host: str, method: str, path: str, body: str | None, **headers: str) -> tuple[int, bytes]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
        connection.request(method, path, body, {"Host": host, "Content-Type": "application/json", **headers})
        answer = connection.getresponse()
        return answer.status, answer.read()


@contextlib.contextmanager
def staged(synod: Path) -> Iterator[tuple[Stage, Browser]]:
    with tempfile.TemporaryDirectory(prefix="interop-") as folder, sync_playwright() as playwright:
        stage = Stage(synod.resolve(), Path(folder))
        # Chromium is to reach nothing but the names below localhost.
        offline = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE *.localhost, EXCLUDE localhost, EXCLUDE 127.0.0.1"
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=[offline])
        try:
            yield stage, browser
        finally:
            browser.close()
            stage.synod("down", "--all")
            with contextlib.suppress(AssertionError):
                stage.synod("daemon", "stop")


def window(browser: Browser, width: int = 1280, height: int = 800, scheme: str = "light") -> Page:
    page = browser.new_page(viewport={"width": width, "height": height}, color_scheme=scheme)
    page.set_default_timeout(PATIENCE_MS)
    return page


def origin(link: str) -> str:
    return link.split("/?")[0]
