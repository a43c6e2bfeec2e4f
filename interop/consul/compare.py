"""Sends the same seeded random requests to Synod and to Consul, and compares the responses.

After each write the whole state is compared too. `differences.py` has what may differ.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any

import differences
from generate import INVALID, NODES, SERVICES, Generator, Known, Request
from harness import Harness, Response, Server, wait_for

STEPS = 150
UNKNOWN_SESSION = "11111111-2222-3333-4444-555555555555"
ALL_KEYS = "/v1/kv/?recurse"
INSTANCES = [f"/v1/health/service/{name}" for name in SERVICES]
# Each generator, and the reads that return the state which it changes.
WORKLOADS: dict[Callable[[Generator], Request], list[str]] = {
    Generator.kv: [ALL_KEYS, "/v1/session/list"],
    Generator.catalog: [*INSTANCES, "/v1/catalog/nodes", "/v1/health/state/any"],
    Generator.agent: [*INSTANCES, "/v1/agent/checks"],
}


class Side:
    """One server, and the ids and indexes that it has chosen."""

    def __init__(self, server: Server, checks_indexes: bool) -> None:
        self.server, self.checks_indexes = server, checks_indexes
        self.known = Known([UNKNOWN_SESSION], {})
        self.first_seen = {0: -1}
        self.last_read: dict[str, tuple[int, object]] = {}
        server.call("DELETE", ALL_KEYS)
        for session in server.get("/v1/session/list"):
            server.put(f"/v1/session/destroy/{session['ID']}")
        for node in NODES:
            server.put("/v1/catalog/deregister", {"Node": node})
        for kind in ("service", "check"):
            for name in server.get(f"/v1/agent/{kind}s"):
                server.put(f"/v1/agent/{kind}/deregister/{name}")

    def generator(self, seed: str) -> Generator:
        generator = Generator(seed)
        generator.known = self.known
        return generator

    def send(self, request: Request, step: int) -> Response:
        response = self.server.send(request.method, request.path, request.body)
        if request.path == ALL_KEYS:
            self.known.indexes = {entry["Key"]: entry["ModifyIndex"] for entry in response.body or []}
        if request.path == "/v1/session/create" and response.status == 200:
            self.known.sessions.append(response.body["ID"])
        if self.checks_indexes and request.method == "GET" and "X-Consul-Index" in response.headers:
            index = int(response.headers["X-Consul-Index"])
            last_index, last_body = self.last_read.get(request.path, (1, response.body))
            least = last_index + (response.body != last_body)
            assert index >= least, f"{request.path}: index {last_index} for {last_body}, then {index} for {response.body}"
            self.last_read[request.path] = index, response.body
        response.body = differences.normalize(request.path, self.rename(response.body, step))
        return response

    def rename(self, value: Any, step: int) -> Any:
        """Replaces a session's id with its number, and a key's indexes with the steps that produced them."""
        if isinstance(value, list):
            return [self.rename(item, step) for item in value]
        if isinstance(value, dict):
            renamed = {name: self.rename(item, step) for name, item in value.items()}
            for name in value.keys() & {"CreateIndex", "ModifyIndex"}:
                renamed[name] = f"step {self.first_seen.setdefault(value[name], step)}" if "Key" in value else "index"
            return renamed
        return f"session {self.known.sessions.index(value)}" if value in self.known.sessions else value


def diff(ours: Any, theirs: Any, place: str) -> Iterator[str]:
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for name in sorted(ours.keys() | theirs.keys()):
            pair = ours.get(name, differences.ABSENT), theirs.get(name, differences.ABSENT)
            if not differences.allows_field(name, *pair):
                yield from diff(*pair, f"{place}.{name}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for pair in zip(ours, theirs, strict=True):
            yield from diff(*pair, f"{place}[]")
    elif ours != theirs:
        yield f"{place}: Synod {ours!r}, Consul {theirs!r}"


def diff_responses(ours: Response, theirs: Response) -> Iterator[str]:
    if ours.status != theirs.status:
        if not differences.allows_status(ours.status, theirs.status):
            yield f"status: Synod {ours.status} {ours.body!r}, Consul {theirs.status} {theirs.body!r}"
    elif not differences.is_error_text(theirs):
        yield from diff(ours.body, theirs.body, "body")
        for header in ("X-Consul-Index", "X-Consul-KnownLeader", "X-Consul-LastContact", "X-Consul-ContentHash"):
            if header in theirs.headers and header not in ours.headers:
                yield f"{header}: missing"


class Comparison:
    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.synod, self.consul = harness.cluster(1)[0], harness.cluster(1, consul=True)[0]
        # Wait for the agent's first full sync, which would run concurrently with the requests.
        wait_for(lambda: bool(self.consul.get("/v1/catalog/nodes")[0]["TaggedAddresses"]), True)
        self.count = 0
        self.failures: dict[str, str] = {}
        self.reset()

    def reset(self) -> None:
        self.sides = [Side(self.synod, not self.harness.against_consul), Side(self.consul, False)]

    def agrees(self, requests: list[Request], step: int, context: str) -> bool:
        """Records the first failure at each endpoint and field."""
        self.count += 1
        responses = [side.send(request, step) for side, request in zip(self.sides, requests, strict=True)]
        found = list(diff_responses(*responses))
        for text in found:
            kind = f"{re.split('[/?]', requests[0].path)[:4]} {text.split(':')[0]}"
            self.failures.setdefault(kind, f"{context}: {requests[0]}\n    {text[:600]}")
        return not found

    def run_seed(self, seed: int, generate: Callable[[Generator], Request], state: list[str]) -> None:
        """Stops when the states differ."""
        self.reset()
        for step in range(STEPS):
            context = f"seed {seed}, step {step}"
            requests = [generate(side.generator(context)) for side in self.sides]
            self.agrees(requests, step, context)
            for path in state if requests[0].method != "GET" else []:
                if not self.agrees([Request("GET", path)] * 2, step, f"{context}, after {requests[0]}"):
                    return


def run(harness: Harness) -> str:
    comparison = Comparison(harness)
    for request in INVALID:
        comparison.agrees([request] * 2, 0, "invalid")
    for seed in harness.seeds:
        for generate, state in WORKLOADS.items():
            comparison.run_seed(seed, generate, state)
    assert not comparison.failures, "\n".join(["the responses differ", *comparison.failures.values()])
    return f"{comparison.count} responses agree"
