"""Where Synod differs from ZooKeeper 3.9.6. docs/zookeeper/compatibility.md lists each difference.

The other scenarios avoid these requests. Here the test checks that each server behaves as listed.
"""

from dataclasses import dataclass

from generate import ALL, OPEN, PERSISTENT, Connect, Send, Step, create
from wire import Op, Request

OK, MARSHALLING_ERROR, UNIMPLEMENTED, BAD_ARGUMENTS, NO_NODE, INVALID_ACL, AUTH_FAILED = 0, -5, -6, -8, -101, -114, -115
CLOSED = "closed"


@dataclass
class Difference:
    """A step of client 0, and its outcome on each server: the error codes, then `CLOSED` if the client lost its connection."""

    name: str
    step: Step
    synod: list[int | str]
    zookeeper: list[int | str] | None
    """None if the step would stop ZooKeeper."""


def send(request: Request) -> Step:
    return Send(0, [request])


DIFFERENCES = [
    Difference("SASL", send(Request(Op.SASL, b"")), [AUTH_FAILED, CLOSED], [OK]),
    Difference("another connection with a wrong password", Connect(0, "wrong password"), [], [CLOSED]),
    Difference("x509 ACL without TLS", send(create("/x509", acl=[(ALL, "x509", "CN=alice")])), [OK], [INVALID_ACL]),
    Difference("empty path in a read", send(Request(Op.EXISTS, "", False)), [NO_NODE], [OK]),
    Difference(
        "createTTL without a TTL",
        send(Request(Op.CREATE_TTL, "/ttl", b"", OPEN, PERSISTENT, -1)),
        [BAD_ARGUMENTS],
        None,
    ),
    Difference("null path", send(create(None)), [BAD_ARGUMENTS], [MARSHALLING_ERROR]),
    Difference("null id", send(create("/null", acl=[(ALL, "world", None)])), [INVALID_ACL], [MARSHALLING_ERROR]),
    Difference("null ACL in a multi", send(Request(Op.MULTI, [create("/null", acl=None)])), [OK], [MARSHALLING_ERROR]),
    Difference("null watch lists", send(Request(Op.SET_WATCHES, 0, None, None, None)), [OK], [MARSHALLING_ERROR]),
]
