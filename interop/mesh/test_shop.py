"""The example shop on three nodes, with `mesh = true` as the only change."""

import os
import shutil
from pathlib import Path
from typing import ClassVar

import peer
from fleet.cluster import ROOT
from mesh_case import GATEWAY_PORT, MeshCase


class TallyRelay(peer.Echo):
    """Returns the tally from its route. The smoke test needs it, but no service of the shop may call that."""

    def do_GET(self) -> None:
        tally = Shop.ask("s1", "call", f"http://shop.localhost:{GATEWAY_PORT}/api/tally")
        assert tally.pop("outcome") == "allowed", tally
        self.reply(tally)


class Shop(MeshCase):
    nodes: ClassVar[list[str]] = ["s1", "w1", "w2"]

    def test_smoke_test_passes_without_a_denied_call(self) -> None:
        shop = shutil.copytree(ROOT / "examples/shop", self.project / "shop")
        manifest = (shop / "app.toml").read_text()
        (shop / "app.toml").write_text(manifest.replace('\napp = "shop"\n', '\napp = "shop"\nmesh = true\n'))
        programs = os.environ.get("SHOP_BIN", Path(os.environ["SYNOD_BINARY"]).parent)
        self.cli("up", "shop", "--profile=cluster", "--detach", "--var=build=true", f"--var=bin={programs}", "--var=dist=../shop-dist")
        self.assertTrue(all(node["instances"] for node in self.json("node", "ls")["nodes"]))

        # The smoke test calls `order` without a route, which the derived rules let that service itself do.
        self.serve("outside", ("", 7001), TallyRelay)
        tally = f"TALLY_URL=http://{self.address('outside')}:7001"
        self.assertIn("all is well", self.cli("exec", "shop/order", "--", "env", tally, "python3", "-c", (shop / "smoke.py").read_text()))

        expected = {("shop/saga.checkout", "shop/payment"), ("shop/subscription.mail", "shop/mail"), ("shop/order", "shop/stock"),
                    ("shop/route.web", "shop/order-next"), ("shop/seed", "shop/stock")}
        self.wait_for(lambda: expected <= {(it["caller"], it["target"]) for it in self.edges("shop")}, lambda: self.edges("shop"))
        edges = self.edges("shop")
        self.assertEqual([edge for edge in edges if edge["verdict"] != "allowed"], [])
        self.assertTrue(any(edge["encrypted"] for edge in edges))
        self.assert_blocked("w1", f"http://payment.shop.localhost:{GATEWAY_PORT}/charges", "POST")
