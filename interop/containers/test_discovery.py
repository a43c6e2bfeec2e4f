"""Consul's API and DNS, from inside a container."""

import shutil

import network_peer as peer
from harness import ContainerCase

PRIVATE = 'isolate = "sandbox"\nnetwork = "private"'
PATH = "/v1/health/service/shop-api?passing"
CLIENT = f"""
import json, socket
from network_peer import get
[entry] = json.loads(get("http://127.0.0.1:8500{PATH}"))
for host in entry["Service"]["Address"], "api.shop.synod", "shop-api.service.consul":
    assert socket.gethostbyname(host) == "10.212.0.1", host
    assert get(f"http://{{host}}:{{entry['Service']['Port']}}").startswith(host)
"""


class Discovery(ContainerCase):
    def test_container_finds_and_calls_service(self) -> None:
        shutil.copy(peer.__file__, self.root)
        self.addCleanup(self.cli, "daemon", "restart", SYNOD_LISTEN_CONSUL="", SYNOD_LISTEN_DNS="")
        self.up(f"""
            app = "shop"
            [service.api]
            {PRIVATE}
            run = "python3 network_peer.py serve api"
            ports.http = 8080
            [service.client]
            {PRIVATE}
            run = "sleep 600"
        """, SYNOD_LISTEN_CONSUL="127.0.0.1:8500", SYNOD_LISTEN_DNS="0.0.0.0:8600")
        self.wait_for(lambda: "shop-api" in peer.get(f"http://127.0.0.1:8500{PATH}"))
        # The second run resolves names over TCP.
        for options in "", "use-vc":
            self.cli("exec", "client", "--", "env", f"RES_OPTIONS={options}", "python3", "-c", CLIENT)
