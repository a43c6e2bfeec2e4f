"""Where Synod differs from ZooKeeper 3.9.6. docs/zookeeper/compatibility.md lists each difference.

The other scenarios avoid the steps in `DIFFERENCES`. The test checks that each server responds to them as listed.
`generate.py` avoids ZooKeeper's race after a pipelined setACL. `compare.py` allows for different zxids, session
ids and times, and for the order in which a closing session's nodes are deleted.
"""

from dataclasses import dataclass
from itertools import groupby
from typing import Any

from generate import ALL, Connect, Send, Step, create
from wire import Op, Reply, Request, encode

OK, MARSHALLING_ERROR, UNIMPLEMENTED, BAD_ARGUMENTS = 0, -5, -6, -8
INVALID_ACL, AUTH_FAILED = -114, -115
CLOSED = "closed"


@dataclass
class Difference:
    """A step of a connected client, and its outcome on each server.

    An outcome has the negotiated timeout or the reply's error code, and then `CLOSED` if the server closed the
    client's connection. The error code of a multi is `OK` even if one of its operations fails.
    """

    name: str
    step: Step
    synod: list[int | str]
    zookeeper: list[int | str]


def send(request: Request) -> Step:
    return Send(0, [request])


def multi(request: Request) -> Step:
    return send(Request(Op.MULTI, [request]))


DIFFERENCES = [
    Difference("SASL", send(Request(Op.SASL, b"")), [AUTH_FAILED, CLOSED], [OK]),
    Difference("wrong password while connected", Connect(0, "wrong password"), [0], [0, CLOSED]),
    Difference("resume with another timeout", Connect(0, "resume", 30_000), [40_000, CLOSED], [30_000, CLOSED]),
    Difference("x509 ACL without TLS", send(create("/x509", acl=[(ALL, "x509", "CN=alice")])), [OK], [INVALID_ACL]),
    Difference("leading zeros", send(create("/zeros", acl=[(ALL, "ip", "010.0.0.1")])), [INVALID_ACL], [OK]),
    Difference("large ACL", send(create("/large", acl=[(ALL, "digest", "a:" + "b" * 65_536)])), [INVALID_ACL], [OK]),
    Difference(
        "deleteContainer", send(Request(20, body=encode("string", "/missing"))), [UNIMPLEMENTED, CLOSED], [CLOSED]
    ),
    Difference("unknown mode in a multi", multi(create("/mode", 7)), [OK], [MARSHALLING_ERROR]),
    Difference("null path", send(create(None)), [BAD_ARGUMENTS], [MARSHALLING_ERROR]),
    Difference("null id", send(create("/null", acl=[(ALL, "world", None)])), [INVALID_ACL], [MARSHALLING_ERROR]),
    Difference("null ACL in a multi", multi(create("/null", acl=None)), [OK], [MARSHALLING_ERROR]),
    Difference("null watch lists", send(Request(Op.SET_WATCHES, 0, None, None, None)), [OK], [MARSHALLING_ERROR]),
]


def normalize(request: Request, reply: Reply) -> list[Any]:
    """Returns the reply's fields without what may differ."""
    if request.op == Op.GET_ACL and len(reply.fields) == 2:
        # ZooKeeper expands an `auth` entry in the order of a hash table.
        acl, stat = reply.fields
        return [[sorted(entries) for _, entries in groupby(acl, lambda entry: entry[:2])], stat]
    if request.op == Op.SYNC and reply.error == OK:
        # ZooKeeper encodes a character above U+FFFF as two surrogates.
        path = reply.fields[0].encode(errors="surrogateescape").decode(errors="surrogatepass")
        return [path.encode("utf-16", "surrogatepass").decode("utf-16"), *reply.fields[1:]]
    return reply.fields
