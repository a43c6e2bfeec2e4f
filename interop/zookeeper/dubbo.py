"""Dubbo providers and a consumer, which find each other through the registry."""

import os
from unittest import TestCase

from clients import Program, java
from harness import ensemble, is_isolated, wait_for


class Dubbo(TestCase):
    def start(self, *arguments: str) -> Program:
        # Dubbo keeps caches in the home directory, which Java does not take from HOME.
        return self.enterContext(Program(java(f"-Duser.home={os.getcwd()}", "DubboApp", *arguments)))

    def test_consumer_follows_its_providers(self) -> None:
        assert is_isolated(), "Dubbo listens on all interfaces"
        members = self.enterContext(ensemble(3)).addresses
        first = self.start(members[0], "provider", "7001")
        first.read_until("provider: started")
        consumer = self.start(members[1], "consumer")

        def providers() -> str:
            consumer.send("")
            return consumer.read_until("consumer: listed")[-1]

        wait_for(providers, "consumer: listed [7001], responded [7001]")
        self.start(members[2], "provider", "7002").read_until("provider: started")
        wait_for(providers, "consumer: listed [7001, 7002], responded [7001, 7002]")
        first.process.kill()
        wait_for(providers, "consumer: listed [7002], responded [7002]")
