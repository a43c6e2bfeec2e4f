"""Curator's recipes. `java/Recipes.java` has the checks."""

from unittest import TestCase

from clients import Program, java
from harness import Ensemble, ensemble


class Curator(TestCase):
    servers: Ensemble
    recipes: Program

    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(ensemble(3))
        cls.recipes = cls.enterClassContext(Program(java("Recipes", *cls.servers.addresses)))

    def check(self, recipe: str) -> None:
        self.recipes.send(recipe)
        output = self.recipes.read_until(f"{recipe}: ")
        self.assertEqual(output[-1], f"{recipe}: passed", "\n".join(output))

    def test_mutex_has_one_holder_under_contention(self) -> None:
        self.check("mutex")

    def test_leader_latch_hands_over(self) -> None:
        self.check("latch")

    def test_cache_follows_a_subtree(self) -> None:
        self.check("cache")

    def test_service_discovery_follows_instances(self) -> None:
        self.check("discovery")

    def test_container_parents_and_ttl_nodes_disappear(self) -> None:
        self.check("expiry")

    def test_multi_read_returns_each_result(self) -> None:
        self.check("multiRead")

    def test_lock_worker_has_one_live_holder_and_exits_with_its_input(self) -> None:
        with Program(java("LockWorker", self.servers.connect_string, "3")) as workers:
            czxids: dict[str, int] = {}
            is_newest = {}
            for line in (line for _ in range(20) for line in workers.read_until("live ")):
                match line.split():
                    case ["acquired", _, session, czxid]:
                        czxids[session] = int(czxid)
                    case ["proving", _, session, _]:
                        is_newest[session] = czxids[session] == max(czxids.values())
                    case ["live", _, session, _]:
                        self.assertTrue(is_newest[session], line)
            assert workers.process.stdin
            workers.process.stdin.close()
            self.assertEqual(workers.process.wait(), 0)
