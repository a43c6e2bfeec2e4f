"""Sends the same requests to Synod and to ZooKeeper, and compares the replies and the watch events.

`cases.py` has fixed scenarios, `generate.py` random ones, and `differences.py` what may differ.
ZOOKEEPER_SEEDS (4) and ZOOKEEPER_FIRST_SEED (0) select the random scenarios.
"""

import bisect
import os
import time
import unittest
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Any

from cases import CASES
from differences import CLOSED, DIFFERENCES, normalize
from generate import SUPER, Connect, Disconnect, Generator, Send, Step, digest, set_up
from harness import RealZooKeeper, SynodCluster, against_zookeeper
from wire import Connection, Event, Op, Reply, Request, Session, Stat

STEPS = 300
# A server sends a client's pending events before the reply to this read.
BARRIER = Request(Op.EXISTS, "/", False)
READS_WITH_WATCH = {Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2}


class Zxid(int):
    """A zxid, which needs only to have the same order on both servers."""


@dataclass
class Outcome:
    """What all clients received during one step."""

    handshake: list[Any] = field(default_factory=list)
    replies: list[Reply] = field(default_factory=list)
    events: dict[int, list[Event]] = field(default_factory=dict)
    closed: list[int] = field(default_factory=list)
    """The clients whose connections the server closed."""


class Side:
    """The clients of one server."""

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.connections: dict[int, Connection] = {}
        self.sessions: dict[int, Session] = {}
        self.session_names = {0: "none"}
        self.started_ms = time.time() * 1000
        self.times: dict[int, int] = {}

    def close(self) -> None:
        """Ends the sessions, so that none expires during a later scenario."""
        for session in self.sessions.values():
            with closing(Connection(self.address, session)) as connection:
                if any(connection.handshake(40_000, False)[1:2]):
                    connection.exchange([Request(Op.CLOSE_SESSION)])
        for connection in self.connections.values():
            connection.close()

    def run(self, step: Step) -> Outcome:
        outcome = Outcome()
        if isinstance(step, Connect):
            outcome.handshake = self.connect(step, outcome)
        elif step.client in self.connections:
            if isinstance(step, Disconnect):
                self.connections.pop(step.client).close()
            else:
                outcome.replies, outcome.events[step.client] = self.exchange(
                    self.connections[step.client], step.requests
                )
        for client, connection in sorted(self.connections.items()):
            events = self.exchange(connection, [BARRIER])[1] if connection.is_open else []
            earlier = len(outcome.replies) if client == step.client else 0
            outcome.events.setdefault(client, []).extend(replace(event, position=earlier) for event in events)
            if not connection.is_open:
                outcome.closed.append(client)
                del self.connections[client]
        return outcome

    def exchange(self, connection: Connection, requests: list[Request]) -> tuple[list[Reply], list[Event]]:
        """Checks the zxids in the replies' headers, which a client presents when it reconnects."""
        replies, events = connection.exchange(requests)
        session = connection.session
        for number, (request, reply) in enumerate(zip(requests, replies, strict=False)):
            if request.op not in (Op.AUTH, Op.SASL, Op.PING) and reply.zxid > 0:
                shown = [max(stat.mzxid, stat.pzxid) for stat in stats(reply.fields)]
                least = max([session.last_zxid, *shown])
                assert reply.zxid >= least, f"{self.name}: reply {number}, {reply}, is older than zxid {least}"
                session.last_zxid = reply.zxid
        return replies, events

    def connect(self, step: Connect, outcome: Outcome) -> list[Any]:
        known = self.sessions.get(step.client, Session())
        session = {
            "new": Session(),
            "resume": replace(known),
            "wrong password": replace(known, password=bytes(byte ^ 1 for byte in known.password)),
            "unknown": replace(known, id=known.id ^ 0x5555_0000),
            "future zxid": replace(known, last_zxid=2**62),
        }[step.session]
        connection = Connection(self.address, session)
        fields = connection.handshake(step.timeout_ms, step.read_only)
        if len(fields) < 4 or fields[2] == 0:
            with closing(connection):
                return [*fields, "open" if connection.is_open and connection.read() else CLOSED]
        version, timeout_ms, session.id, session.password, *rest = fields
        self.session_names.setdefault(session.id, f"session {len(self.session_names)}")
        if previous := self.connections.get(step.client):
            if step.session == "new":
                previous.exchange([Request(Op.CLOSE_SESSION)])
            elif previous.read() is None:
                outcome.closed.append(step.client)
            previous.close()
        self.sessions[step.client], self.connections[step.client] = session, connection
        password = "same password" if session.password == known.password else f"{len(session.password)} new bytes"
        return [version, timeout_ms, self.session_names[session.id], password, *rest]

    def rename(self, value: Any) -> Any:
        """Replaces the session ids and times that the server has chosen, and marks its zxids."""
        if isinstance(value, Stat):
            return value._asdict() | {
                **{name: Zxid(getattr(value, name)) for name in ("czxid", "mzxid", "pzxid")},
                "ctime": self.describe_time(value.czxid, value.ctime),
                "mtime": self.describe_time(value.mzxid, value.mtime),
                "ephemeral_owner": self.session_names.get(value.ephemeral_owner, value.ephemeral_owner),
            }
        return [self.rename(item) for item in value] if isinstance(value, list) else value

    def describe_time(self, zxid: int, time_ms: int) -> int | str:
        is_recent = self.started_ms - 1000 < time_ms < time.time() * 1000 + 1000
        return "the zxid's time" if is_recent and self.times.setdefault(zxid, time_ms) == time_ms else time_ms


def stats(value: Any) -> Iterator[Stat]:
    if isinstance(value, Stat):
        yield value
    elif isinstance(value, list):
        for item in value:
            yield from stats(item)


def sets_watch(request: Request) -> bool:
    if request.op in READS_WITH_WATCH and request.fields:
        return bool(request.fields[1])
    return request.op == Op.ADD_WATCH


class Scenario:
    """Runs steps on both servers."""

    def __init__(self, synod: str, zookeeper: str) -> None:
        self.ours, self.theirs = Side("Synod", synod), Side("ZooKeeper", zookeeper)
        self.zxids: list[tuple[int, int]] = [(-1, -1), (0, 0)]
        self.replies = self.events = 0

    def close(self) -> None:
        self.ours.close()
        self.theirs.close()

    def zxids_agree(self, ours: int, theirs: int) -> bool:
        """Adds the pair to the mapping, unless the mapping would no longer preserve the order."""
        index = bisect.bisect_left(self.zxids, (ours, theirs))
        if self.zxids[index : index + 1] == [(ours, theirs)]:
            return True
        neighbours = self.zxids[max(index - 1, 0) : index + 1]
        if any((ours - left) * (theirs - right) <= 0 for left, right in neighbours):
            return False
        self.zxids.insert(index, (ours, theirs))
        return True

    def diff(self, ours: Any, theirs: Any, place: str) -> Iterator[str]:
        if isinstance(ours, dict) and isinstance(theirs, dict):
            for name in ours:
                yield from self.diff(ours[name], theirs[name], f"{place}.{name}")
        elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
            for pair in zip(ours, theirs, strict=True):
                yield from self.diff(*pair, place)
        elif not (
            self.zxids_agree(ours, theirs) if isinstance(ours, Zxid) and isinstance(theirs, Zxid) else ours == theirs
        ):
            yield f"{place}: Synod {ours!r:.400}, ZooKeeper {theirs!r:.400}"

    def diff_replies(self, request: Request, ours: Reply, theirs: Reply) -> Iterator[str]:
        if (ours.xid, ours.error) != (theirs.xid, theirs.error):
            yield f"{request.name} with errors {ours.error} and {theirs.error}: Synod {ours!r:.400}, ZooKeeper {theirs!r:.400}"
        else:
            yield from self.diff(
                self.ours.rename(normalize(request, ours)), self.theirs.rename(normalize(request, theirs)), request.name
            )

    def diff_events(
        self, client: int, requests: list[Request], ours: list[Event], theirs: list[Event]
    ) -> Iterator[str]:
        if [event.fields for event in ours] != [event.fields for event in theirs]:
            yield f"events: client {client}, Synod {ours!r:.600}, ZooKeeper {theirs!r:.600}"
            return
        for our, their in zip(ours, theirs, strict=True):
            yield from self.diff(Zxid(our.zxid), Zxid(their.zxid), "zxid of an event")
            # A client registers a watch when its reply arrives, so no event may overtake that reply.
            earliest = max(
                (n + 1 for n, request in enumerate(requests[: their.position]) if sets_watch(request)), default=0
            )
            if not earliest <= our.position <= their.position:
                yield f"order of events and replies: Synod {our}, ZooKeeper {their}"

    def disagreements(self, step: Step) -> Iterator[str]:
        ours, theirs = self.ours.run(step), self.theirs.run(step)
        requests = step.requests if isinstance(step, Send) else []
        yield from self.diff([ours.handshake], [theirs.handshake], "handshake")
        for number, (request, our, their) in enumerate(zip(requests, ours.replies, theirs.replies, strict=False)):
            yield from (f"{text} (request {number})" for text in self.diff_replies(request, our, their))
        yield from self.diff(len(ours.replies), len(theirs.replies), "number of replies")
        yield from self.diff(ours.closed, theirs.closed, "closed connections")
        for client in sorted(ours.events.keys() | theirs.events.keys()):
            events = [outcome.events.get(client, []) for outcome in (ours, theirs)]
            if requests and requests[-1].op == Op.CLOSE_SESSION:
                # ZooKeeper deletes a session's ephemeral nodes in the order of a hash table.
                events = [sorted(side, key=lambda event: (event.zxid, event.fields)) for side in events]
            yield from self.diff_events(client, requests if client == step.client else [], *events)
            self.events += len(events[1])
        self.replies += len(theirs.replies)


class Comparison:
    def __init__(self, synod: str, zookeeper: str) -> None:
        self.addresses = synod, zookeeper
        self.failures: dict[str, str] = {}
        self.current = ""
        self.replies = self.events = 0

    def run(self, seeds: range) -> None:
        for case in CASES:
            root = f"/{case.__name__}"
            self.run_scenario(case.__name__, [*set_up(root), *case(root)], stops_early=False)
        for seed in seeds:
            self.run_scenario(f"seed {seed}", random_steps(seed, f"/seed{seed}"), stops_early=True)
        # These come last, because the trees differ afterwards.
        self.check_differences()

    def run_scenario(self, name: str, steps: Iterable[Step], stops_early: bool) -> None:
        """Records the first failure of each kind."""
        with closing(Scenario(*self.addresses)) as scenario:
            for number, step in enumerate(steps):
                self.current = f"{name}, step {number}: {step!r:.1500}"
                found = list(scenario.disagreements(step))
                for text in found[:1]:
                    kind = text.split(":")[0] if stops_early else f"{name} {text:.60}"
                    self.failures.setdefault(kind, f"{self.current}\n    {text}")
                if found and stops_early:
                    break
            self.replies += scenario.replies
            self.events += scenario.events

    def check_differences(self) -> None:
        for difference in DIFFERENCES:
            with closing(Scenario(*self.addresses)) as scenario:
                ours = difference.zookeeper if against_zookeeper() else difference.synod
                for side, expected in ((scenario.ours, ours), (scenario.theirs, difference.zookeeper)):
                    side.run(Connect(0))
                    outcome = side.run(difference.step)
                    actual = [
                        *outcome.handshake[1:2],
                        *(reply.error for reply in outcome.replies),
                        *(CLOSED for _ in outcome.closed),
                    ]
                    if actual != expected:
                        self.failures[f"{difference.name} {side.name}"] = (
                            f"{difference.name}: {side.name} {actual}, listed as {expected}"
                        )


def random_steps(seed: int, root: str) -> Iterator[Step]:
    generator = Generator(seed, root)
    yield from set_up(root)
    for _ in range(STEPS):
        yield from generator.steps()


class Differential(unittest.TestCase):
    def test_replies_and_events_agree(self) -> None:
        first, count = int(os.environ.get("ZOOKEEPER_FIRST_SEED", "0")), int(os.environ.get("ZOOKEEPER_SEEDS", "4"))
        properties = {"DigestAuthenticationProvider.superDigest": digest(SUPER)}
        flags = [f"--zookeeper-super-digest={digest(SUPER)}"]
        subject = RealZooKeeper(1, properties) if against_zookeeper() else SynodCluster(1, flags)
        with subject, RealZooKeeper(1, properties) as reference:
            comparison = Comparison(subject.addresses[0], reference.addresses[0])
            try:
                comparison.run(range(first, first + count))
            except (OSError, AssertionError) as error:
                error.add_note(
                    "\n".join(
                        [
                            *comparison.failures.values(),
                            comparison.current,
                            subject.log(0)[-3000:],
                            reference.log(0)[-3000:],
                        ]
                    )
                )
                raise
        print(f"compared {comparison.replies} replies and {comparison.events} watch events")
        if comparison.failures:
            self.fail("\n".join(["the servers disagree", *comparison.failures.values()]))
