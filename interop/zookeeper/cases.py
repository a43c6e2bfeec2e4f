"""Fixed scenarios of the differential test, for what random requests reach rarely or never.

Each one starts after `generate.set_up`, with a root of its own.
"""

from collections.abc import Callable, Iterator

from generate import (
    ADMIN,
    ALL,
    CONTAINER,
    DAY_MS,
    EPHEMERAL,
    INVALID_IDS,
    INVALID_SUFFIXES,
    OPEN,
    READ,
    SEQUENTIAL,
    TTL,
    VALID_IDS,
    Connect,
    Disconnect,
    Send,
    Step,
    authenticate,
    create,
    digest,
)
from wire import FRAME_SIZE_MAX, LAST_SEEN, Op, Request

ANONYMOUS, ALICE, BOB, SUPER = range(4)
RESERVED = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"]


def each(client: int, *requests: Request) -> list[Step]:
    return [Send(client, [request]) for request in requests]


def reads(path: str) -> list[Request]:
    watching = [Request(op, path, True) for op in (Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2)]
    return [
        *watching,
        *(Request(op, path) for op in (Op.GET_ACL, Op.GET_ALL_CHILDREN_NUMBER, Op.GET_EPHEMERALS, Op.SYNC)),
    ]


def reserved_nodes(root: str) -> Iterator[Step]:
    for path in RESERVED:
        yield from each(ANONYMOUS, *reads(path), create(path), Request(Op.DELETE, path, -1))
    config = "/zookeeper/config"
    yield from each(
        ANONYMOUS, Request(Op.SET_DATA, config, b"x", -1), Request(Op.SET_ACL, config, OPEN, -1), create(f"{config}/a")
    )
    for parent in ("", "/zookeeper", "/zookeeper/quota"):
        yield from each(
            ANONYMOUS, create(f"{parent}/new"), *reads(parent or "/"), Request(Op.DELETE, f"{parent}/new", -1)
        )
    yield from each(
        ANONYMOUS,
        Request(Op.SET_DATA, "/", b"x", 0),
        Request(Op.SET_ACL, "/", OPEN, 0),
        create("/", SEQUENTIAL),
        *reads("/"),
    )


def invalid_paths(root: str) -> Iterator[Step]:
    for path in [
        "a",
        "a/b",
        "//",
        "//a",
        *(root + parent + suffix for parent in ("", "/missing") for suffix in INVALID_SUFFIXES),
    ]:
        writes = [create(path), create(path, SEQUENTIAL), create(path, acl=[]), Request(Op.DELETE, path, -1)]
        writes += [Request(Op.SET_DATA, path, b"", -1), Request(Op.SET_ACL, path, [], -1)]
        yield from each(ANONYMOUS, *writes, Request(Op.MULTI, [Request(Op.CHECK, path, -1)]), *reads(path))
    yield from each(ANONYMOUS, create(""), Request(Op.DELETE, "", -1), Request(Op.SET_DATA, "", b"", -1))
    yield from each(ANONYMOUS, Request(Op.EXISTS, "", False), Request(Op.GET_CHILDREN2, "", False))
    names = [
        "...",
        ".a",
        "a.",
        " ",
        "\x1f",
        "\x9f",
        "\xa0",
        "\ud7ff",
        "\uf8ff",
        "\uf900",
        "\uffef",
        "\ufff0",
        "n" * 1000,
    ]
    yield from each(ANONYMOUS, *(create(f"{root}/{name}") for name in names), *reads(root))


def create_modes(root: str) -> Iterator[Step]:
    for flags in range(-1, 8):
        requests = [
            Request(op, f"{root}/{op}-{flags}", None, OPEN, flags)
            for op in (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER)
        ]
        requests += [Request(Op.CREATE_TTL, f"{root}/ttl{ttl}-{flags}", None, OPEN, flags, ttl) for ttl in (0, DAY_MS)]
        yield from each(ANONYMOUS, *requests)
    yield from each(
        ANONYMOUS, Request(Op.CREATE_TTL, f"{root}/ttl", b"", OPEN, TTL, DAY_MS), create(f"{root}/ttl/a"), *reads(root)
    )
    yield from each(ANONYMOUS, Request(Op.MULTI, [Request(Op.CREATE_CONTAINER, f"{root}/c", b"", OPEN, CONTAINER)]))


def acl_schemes(root: str) -> Iterator[Step]:
    more = [("auth", None), ("digest", ":b"), ("ip", "1:2:3:4:5:6:7:8/64"), ("sasl", "alice")]
    for number, (scheme, name) in enumerate([*dict.fromkeys(VALID_IDS), *INVALID_IDS, *more]):
        path = f"{root}/{number}"
        for client in (ANONYMOUS, BOB):
            yield from each(client, create(path, acl=[(ALL, scheme, name)]))
        for client in (ANONYMOUS, ALICE, SUPER):
            yield from each(client, Request(Op.GET_ACL, path))
    yield from each(ALICE, create(f"{root}/null", acl=None), Request(Op.SET_ACL, root, None, -1))
    alice = ("digest", digest(b"alice:a"))
    for perms in (0, READ, ADMIN, 32, -1):
        path = f"{root}/perms{perms}"
        yield from each(ALICE, create(path, acl=[(perms, *alice), (perms, "auth", ""), (perms, *alice)]), *reads(path))


def authentication(root: str) -> Iterator[Step]:
    attempts = [
        ("digest", b"carol:c"),
        ("digest", b"no colon"),
        ("digest", b"a:b:c"),
        ("digest", b"super:wrong"),
        ("ip", b"10.0.0.1"),
    ]
    for scheme, credential in [
        *attempts,
        ("unknown", b"a"),
        ("world", b"anyone"),
        ("auth", b""),
        ("x509", b""),
        ("sasl", b""),
    ]:
        auth = Request(Op.AUTH, 0, scheme, credential)
        yield from each(
            ANONYMOUS, auth, auth, Request(Op.WHO_AM_I), create(f"{root}/a", SEQUENTIAL, [(ALL, "auth", "")])
        )
        yield Connect(ANONYMOUS, "resume")
        yield from each(ANONYMOUS, Request(Op.WHO_AM_I))
    yield from each(SUPER, Request(Op.WHO_AM_I), *(Request(Op.GET_ACL, f"{root}/a{n:010}") for n in range(4)))


def sessions(root: str) -> Iterator[Step]:
    yield from each(BOB, Request(Op.ADD_WATCH, root, 1), Request(Op.ADD_WATCH, root, 0))
    for timeout_ms in (-1, 0, 3999, 12_345, 40_001):
        yield Connect(ANONYMOUS, timeout_ms=timeout_ms, read_only=None if timeout_ms == 0 else timeout_ms < 0)
        yield from each(ANONYMOUS, Request(Op.CLOSE_SESSION))
    yield from each(
        ALICE, *(create(f"{root}/{name}", EPHEMERAL) for name in ("a", "ab", "full/a")), Request(Op.ADD_WATCH, root, 1)
    )
    yield from each(
        ALICE,
        *(
            Request(Op.GET_EPHEMERALS, prefix)
            for prefix in (None, "", " ", "/", f"{root}/a", f"{root}/a/", f"{root}/f")
        ),
    )
    yield Disconnect(ALICE)
    yield from [Connect(ALICE, "wrong password"), Connect(ALICE, "unknown"), Connect(ALICE, "future zxid")]
    yield from [Connect(ALICE, "resume"), Connect(ALICE, "resume")]
    yield from each(
        ALICE, Request(Op.PING), Request(Op.CHECK_WATCHES, root, 3), *reads(f"{root}/a"), Request(Op.CLOSE_SESSION)
    )
    yield from [Connect(ALICE, "resume"), *each(BOB, *reads(root))]


def missed_changes(root: str) -> Iterator[Step]:
    names = ["same", "set", "deleted", "recreated", "parent", "hidden", "created", "missing"]
    paths = [f"{root}/{name}" for name in names]
    _, changed, deleted, recreated, parent, hidden, created, missing = paths
    yield from each(BOB, *(create(path) for path in paths[:6]))
    yield Disconnect(ALICE)
    yield from each(
        BOB, Request(Op.SET_DATA, changed, b"x", -1), Request(Op.DELETE, deleted, -1), Request(Op.DELETE, recreated, -1)
    )
    yield from each(BOB, create(recreated), create(f"{parent}/a"), create(created))
    yield from each(
        BOB,
        Request(Op.SET_DATA, hidden, b"x", -1),
        Request(Op.SET_ACL, hidden, [(ALL, "digest", digest(b"bob:b"))], -1),
    )
    yield from [Connect(ALICE, "resume"), *authenticate(ALICE)]
    yield from each(ALICE, Request(Op.SET_WATCHES2, LAST_SEEN, paths, paths, paths, [changed], [parent]))
    yield from each(ALICE, *(Request(Op.CHECK_WATCHES, path, kind) for path in paths for kind in range(1, 6)))
    yield from each(
        BOB, create(missing), create(f"{parent}/b"), *(Request(Op.SET_DATA, path, b"y", -1) for path in paths)
    )


def refused_requests(root: str) -> Iterator[Step]:
    yield from each(ALICE, create(f"{root}/a", EPHEMERAL))
    read, write = Request(Op.GET_DATA, root, False), Request(Op.SET_DATA, root, b"", -1)
    requests = [Request(op, body=b"") for op in (0, 10, 23, 999, -1)]
    requests += [Request(Op.CHECK, root, -1), Request(Op.RECONFIG, None, "1", None, -1)]
    requests += [
        Request(Op.ADD_WATCH, root, 2),
        Request(Op.CHECK_WATCHES, root, 0),
        Request(Op.REMOVE_WATCHES, root, 6),
    ]
    requests += [Request(Op.MULTI, [write, read]), Request(Op.MULTI_READ, [read, write])]
    requests += [Request(Op.MULTI, [Request(Op.SET_ACL, root, OPEN, -1)])]
    for request in (read, write, create(f"{root}/c"), Request(Op.MULTI, [write])):
        requests += [
            Request(request.op, body=request.encode()[:-1]),
            Request(request.op, body=request.encode() + b"extra"),
        ]
    for request in requests:
        yield from [*each(ALICE, request), Connect(ALICE, "resume")]
    yield from each(ALICE, Request(Op.GET_EPHEMERALS, root))


def size_limit(root: str) -> Iterator[Step]:
    # The request's header takes 8 bytes.
    size = FRAME_SIZE_MAX - 8 - len(Request(Op.SET_DATA, root, b"", -1).encode())
    for data in (b"a" * size, b"b" * (size + 1)):
        yield from [*each(ALICE, Request(Op.SET_DATA, root, data, -1)), *each(BOB, Request(Op.GET_DATA, root, True))]
    yield from each(BOB, Request(Op.MULTI_READ, [Request(Op.GET_DATA, root, False)] * 2))


def large_batches(root: str) -> Iterator[Step]:
    yield from each(BOB, Request(Op.ADD_WATCH, root, 1))
    yield Send(
        ALICE,
        [request for n in range(200) for request in (create(f"{root}/p", SEQUENTIAL), Request(Op.EXISTS, root, False))],
    )
    yield Send(ALICE, [Request(Op.SET_DATA, root, b"", version) for version in range(300)])
    yield from each(
        ALICE, Request(Op.MULTI, [create(f"{root}/m{n}", EPHEMERAL) for n in range(1000)]), Request(Op.CLOSE_SESSION)
    )
    yield from each(BOB, *reads(root))


CASES: list[Callable[[str], Iterator[Step]]] = [
    reserved_nodes,
    invalid_paths,
    create_modes,
    acl_schemes,
    authentication,
    sessions,
    missed_changes,
    refused_requests,
    size_limit,
    large_batches,
]
