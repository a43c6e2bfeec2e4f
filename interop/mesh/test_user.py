"""The mesh on one machine, as an ordinary user."""

from mesh_case import GATEWAY_PORT, MeshCase


class OrdinaryUser(MeshCase):
    user = "synod"

    def test_rules_apply(self) -> None:
        services = [self.service("teller", 0, 'needs = ["vault"]'), self.service("guest", 0), self.service("vault", 0)]
        self.up("mesh = true\n" + "".join(services))
        self.assert_allowed("bank/teller", "http://vault:8000/", seen_as="bank/teller")
        self.assert_allowed("bank/teller", "tcp://vault:9000")
        for caller, url, port in [("bank/guest", "http://vault:8000/", "http"), ("bank/guest", "tcp://vault:9000", "9000"),
                                  ("s1", f"http://vault.bank.localhost:{GATEWAY_PORT}/", "http")]:
            with self.assert_shown(caller, "bank/vault", port):
                self.assert_blocked(caller, url)
