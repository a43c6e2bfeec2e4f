"""Generates seeded random steps for several clients, over a few paths below one root.

No result depends on a timer. TTLs are long, and a container either never has a child or always keeps one.
"""

import base64
import hashlib
import random
from dataclasses import dataclass
from typing import Any, Literal

from wire import LAST_SEEN, Op, Request

Acl = list[tuple[int, str | None, str | None]]

READ, WRITE, CREATE, DELETE, ADMIN, ALL = 1, 2, 4, 8, 16, 31
PERSISTENT, EPHEMERAL, SEQUENTIAL, EPHEMERAL_SEQUENTIAL, CONTAINER, TTL, TTL_SEQUENTIAL = range(7)
DAY_MS = 86_400_000
TTL_MS_MAX = 2**40 - 1
SUPER = b"super:secret"
# The digest credentials of each client.
CREDENTIALS: list[list[bytes]] = [[], [b"alice:a"], [b"bob:b", b"alice:a"], [SUPER]]


def digest(credential: bytes) -> str:
    return f"{credential.split(b':')[0].decode()}:{base64.b64encode(hashlib.sha1(credential).digest()).decode()}"


OPEN: Acl = [(ALL, "world", "anyone")]
VALID_IDS = [
    *[("world", "anyone")] * 3,
    *[
        ("auth", ""),
        ("auth", "ignored"),
        ("digest", digest(b"alice:a")),
        ("digest", digest(b"bob:b")),
        ("digest", "eve:x"),
    ],
    *[
        ("ip", text)
        for text in ("127.0.0.1", "127.0.0.0/8", "127.0.0.2/31", "127.9.9.9/8", "0.0.0.0/0", "10.0.0.1", "::1")
    ],
]
INVALID_IDS = [
    *[("world", "someone"), ("world", ""), ("digest", "alice"), ("digest", "a:b:c"), ("digest", "a:"), ("super", "")],
    *[("ip", text) for text in ("localhost", "1.2.3", "1.2.3.256", "1.2.3.4/33", "1.2.3.4/", "::1/129", "")],
    *[("unknown", "a"), ("", "")],
]
INVALID_SUFFIXES = [
    "/",
    "/a/",
    "//a",
    "/a//b",
    "/.",
    "/..",
    "/a/./b",
    "/a/../b",
    "/a\0",
    "/a\x01",
    "/a\x7f",
    "/\ue000",
    "/\U0001f600",
]
NAMES = ["/a", "/a", "/b", "/ab", "/a/a", "/a/b", "/a/a/a", "/b/a", "/full/a", "/.é 木"]


@dataclass
class Send:
    """Sends the requests without waiting for replies in between."""

    client: int
    requests: list[Request]


@dataclass
class Connect:
    """Opens a connection. The client keeps it, and the session, only if the server accepts."""

    client: int
    session: Literal["new", "resume", "wrong password", "unknown", "future zxid"] = "new"
    timeout_ms: int = 40_000
    read_only: bool | None = False


@dataclass
class Disconnect:
    client: int


Step = Send | Connect | Disconnect


def create(path: str | None, flags: int = PERSISTENT, acl: Acl | None = OPEN, data: bytes | None = b"") -> Request:
    return Request(Op.CREATE2, path, data, acl, flags)


def authenticate(client: int) -> list[Step]:
    return [Send(client, [Request(Op.AUTH, 0, "digest", credential)]) for credential in CREDENTIALS[client]]


def set_up(root: str) -> list[Step]:
    """Connects every client, and creates the root with a container that keeps one child."""
    steps = [step for client in range(len(CREDENTIALS)) for step in [Connect(client), *authenticate(client)]]
    container = Request(Op.CREATE_CONTAINER, f"{root}/full", None, OPEN, CONTAINER)
    return [*steps, Send(0, [Request(Op.MULTI, [create(root), container, create(f"{root}/full/kept")])])]


class Generator:
    def __init__(self, seed: int, root: str) -> None:
        self.rng, self.root = random.Random(seed), root
        self.paths = [root + name for name in NAMES]
        self.client = 0
        self.offline: set[int] = set()
        self.watched: list[list[str]] = [[] for _ in CREDENTIALS]
        # Some seeds have mostly successful requests, and others mostly failures.
        self.invalid_rate = self.rng.choice([0.01, 0.05, 0.15])
        self.acl_rate = self.rng.choice([0.05, 0.2, 0.6])

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def pick(self, valid: list[Any], invalid: list[Any]) -> Any:
        return self.rng.choice(invalid if self.chance(self.invalid_rate) else valid)

    def path(self) -> str:
        if self.chance(self.invalid_rate):
            return self.rng.choice([self.root + self.rng.choice(INVALID_SUFFIXES)] * 5 + ["a", "a/b"])
        if self.chance(0.1):
            return self.rng.choice([f"{self.root}/empty", f"{self.rng.choice(self.paths)}{self.rng.randrange(4):010}"])
        return self.rng.choice(self.paths)

    def read_path(self) -> str:
        return self.rng.choice([self.root, self.root, f"{self.root}/full"]) if self.chance(0.2) else self.path()

    def watch(self, path: str) -> str:
        self.watched[self.client].append(path)
        return path

    def data(self) -> bytes | None:
        return self.rng.choice([None, b"", b"x", b"\0\xff", self.rng.randbytes(self.rng.randrange(300))])

    def version(self) -> int:
        return self.rng.choice([-1] * 8 + [0, 0, 0, 1, 2, -2])

    def acl(self) -> Acl:
        if not self.chance(self.acl_rate):
            return OPEN
        perms = [ALL, ALL, READ, WRITE, CREATE, DELETE, ADMIN, ALL - READ, ALL - ADMIN, self.rng.randrange(64)]
        acl = [(self.rng.choice(perms), *self.pick(VALID_IDS, INVALID_IDS)) for _ in range(self.rng.randint(1, 3))]
        chosen: Acl = self.pick([acl, acl, acl + acl[:1]], [[]])
        return chosen

    def create(self, in_multi: bool = False) -> Request:
        op = self.rng.choice([Op.CREATE, Op.CREATE2] * 3 + [Op.CREATE_CONTAINER, Op.CREATE_TTL])
        if op == Op.CREATE_CONTAINER:
            return Request(op, f"{self.root}/empty", self.data(), self.acl(), CONTAINER)
        if op == Op.CREATE_TTL:
            flags = self.pick([TTL, TTL, TTL_SEQUENTIAL], [TTL] if in_multi else [PERSISTENT, EPHEMERAL, CONTAINER, 7])
            ttl_ms = self.pick([DAY_MS, TTL_MS_MAX], [0, -1 if flags == TTL else 0, TTL_MS_MAX + 1])
            return Request(op, self.path(), self.data(), self.acl(), flags, ttl_ms)
        modes = [PERSISTENT] * 5 + [EPHEMERAL, EPHEMERAL, SEQUENTIAL, EPHEMERAL_SEQUENTIAL]
        return Request(
            op,
            self.path(),
            self.data(),
            self.acl(),
            self.pick(modes, modes if in_multi else [-1, TTL, TTL_SEQUENTIAL, 7]),
        )

    def delete(self) -> Request:
        return Request(Op.DELETE, self.path(), self.version())

    def set_data(self) -> Request:
        return Request(Op.SET_DATA, self.read_path(), self.data(), self.version())

    def set_acl(self) -> Request:
        return Request(Op.SET_ACL, self.path(), self.acl(), self.version())

    def check(self) -> Request:
        return Request(Op.CHECK, self.read_path(), self.version())

    def multi(self) -> Request:
        makers = [lambda: self.create(in_multi=True), self.delete, self.set_data, self.check]
        return Request(Op.MULTI, [self.rng.choice(makers)() for _ in range(self.rng.randrange(4))])

    def dependent_multi(self) -> Request:
        """Returns a multi whose operations depend on each other, with or without a failure at any position."""
        path = self.rng.choice(self.paths) if self.chance(0.4) else f"{self.root}/m{self.rng.randrange(100)}"
        requests = [
            create(path, data=self.data()),
            Request(Op.SET_DATA, path, self.data(), 0),
            create(f"{path}/a", self.rng.choice([PERSISTENT, EPHEMERAL])),
            Request(Op.CHECK, path, 1),
            create(f"{path}/a", SEQUENTIAL),
            Request(Op.DELETE, f"{path}/a", 0),
            Request(Op.DELETE, f"{path}/a0000000001", 0),
            Request(Op.SET_DATA, path, self.data(), 1),
            Request(Op.DELETE, path, 2),
            create(path, self.rng.choice([PERSISTENT, EPHEMERAL]), self.acl()),
            create(f"{path}/b"),
        ][: self.rng.randint(2, 11)]
        if path in self.paths and self.chance(0.6):
            requests.insert(0, Request(Op.DELETE, path, -1))
        if self.chance(0.3):
            requests.insert(self.rng.randint(0, len(requests)), Request(Op.CHECK, self.root, 1_000_000))
        return Request(Op.MULTI, requests)

    def read(self) -> Request:
        op = self.rng.choice([Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2])
        return (
            Request(op, self.watch(self.read_path()), True)
            if self.chance(0.6)
            else Request(op, self.read_path(), False)
        )

    def multi_read(self) -> Request:
        ops = self.rng.choices([Op.GET_DATA, Op.GET_CHILDREN], k=self.rng.randrange(5))
        return Request(Op.MULTI_READ, [Request(op, self.read_path(), self.chance(0.3)) for op in ops])

    def query(self) -> Request:
        op = self.rng.choice(
            [Op.GET_ACL, Op.GET_ACL, Op.GET_ALL_CHILDREN_NUMBER, Op.GET_EPHEMERALS, Op.SYNC, Op.WHO_AM_I]
        )
        return Request(op) if op == Op.WHO_AM_I else Request(op, self.read_path())

    def add_watch(self) -> Request:
        return Request(
            Op.ADD_WATCH, self.watch(self.rng.choice([*self.paths, self.root, self.root, "/"])), self.rng.randrange(2)
        )

    def find_watch(self) -> Request:
        op = self.rng.choice([Op.CHECK_WATCHES, Op.REMOVE_WATCHES])
        path = self.rng.choice(self.watched[self.client][-4:] or self.paths)
        return Request(op, path, self.rng.randint(1, 5))

    def set_watches(self) -> Request:
        op, lists = self.rng.choice([(Op.SET_WATCHES, 3), (Op.SET_WATCHES2, 5)])
        paths = sorted({*self.paths, self.root})
        sizes = [self.rng.randrange(5 if n < 3 else 2) for n in range(lists)]
        return Request(op, LAST_SEEN, *(self.rng.sample(paths, size) for size in sizes))

    def request(self) -> Request:
        weights = {
            self.create: 16,
            self.delete: 10,
            self.set_data: 8,
            self.set_acl: 4,
            self.multi: 5,
            self.dependent_multi: 5,
            self.read: 24,
            self.multi_read: 3,
            self.query: 10,
            self.add_watch: 5,
            self.find_watch: 10,
        }
        return self.rng.choices(list(weights), list(weights.values()))[0]()

    def steps(self) -> list[Step]:
        """Returns the next steps of one client."""
        self.client = client = self.rng.randrange(len(CREDENTIALS))
        if client in self.offline:
            return self.resume(client) if self.chance(0.3) else []
        if self.chance(0.02):
            self.offline.add(client)
            return [Disconnect(client), *([Connect(client, "wrong password")] if self.chance(0.3) else [])]
        if self.chance(0.01):
            return self.resume(client)
        if self.chance(0.02):
            last = [self.request() for _ in range(self.rng.randrange(2))]
            return [
                Send(client, [*last, Request(Op.CLOSE_SESSION)]),
                Connect(client, "resume"),
                Connect(client),
                *authenticate(client),
            ]
        return [Send(client, self.burst() if self.chance(0.08) else [self.request()])]

    def burst(self) -> list[Request]:
        """Puts no request behind a setACL, because ZooKeeper may check it against the old ACL."""
        *first, last = (self.request() for _ in range(self.rng.randint(2, 20)))
        return [*(request for request in first if request.op != Op.SET_ACL), last]

    def resume(self, client: int) -> list[Step]:
        self.offline.discard(client)
        return [
            Connect(client, "resume"),
            *(authenticate(client) if self.chance(0.9) else []),
            Send(client, [self.set_watches()]),
        ]
