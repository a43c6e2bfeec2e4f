"""Patroni with ZooKeeper as its store. The store's leader is killed, and then PostgreSQL's."""

from unittest import TestCase

from clients import kazoo_client
from harness import ensemble


class Patroni(TestCase):
    def test_replica_takes_over(self) -> None:
        # `harness` puts the parent directory on the path.
        import patroni_failover  # type: ignore[import-not-found]

        servers = self.enterContext(ensemble(3))

        def check_leader_node() -> None:
            with kazoo_client(servers.connect_string) as client:
                self.assertEqual(client.get("/service/shop/leader")[0], b"bob")

        stores = [{"zookeeper": {"hosts": servers.addresses}}] * 2
        patroni_failover.run_pair(stores, lambda: servers.kill(servers.leader()), check_leader_node)
