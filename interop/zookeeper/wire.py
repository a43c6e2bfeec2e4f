"""A raw client for ZooKeeper's protocol. Unlike a client library, it sends invalid requests too."""

import socket
import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NamedTuple

TIMEOUT = 30
EVENT_XID = -1
FRAME_SIZE_MAX = 0xFFFFF


class Op(IntEnum):
    CLOSE_SESSION = -11
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    SET_ACL = 7
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    RECONFIG = 16
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    CREATE_TTL = 21
    MULTI_READ = 22
    AUTH = 100
    SET_WATCHES = 101
    SASL = 102
    GET_EPHEMERALS = 103
    GET_ALL_CHILDREN_NUMBER = 104
    SET_WATCHES2 = 105
    ADD_WATCH = 106
    WHO_AM_I = 107


# The field types of each request and of its response. `[T]` is a vector, and `{T}` a vector in any order.
RECORDS: dict[int, tuple[str, str]] = {
    Op.CLOSE_SESSION: ("", ""),
    Op.CREATE: ("string buffer [acl] int", "string"),
    Op.DELETE: ("string int", ""),
    Op.EXISTS: ("string bool", "stat"),
    Op.GET_DATA: ("string bool", "buffer stat"),
    Op.SET_DATA: ("string buffer int", "stat"),
    Op.GET_ACL: ("string", "[acl] stat"),
    Op.SET_ACL: ("string [acl] int", "stat"),
    Op.GET_CHILDREN: ("string bool", "{string}"),
    Op.SYNC: ("string", "string"),
    Op.PING: ("", ""),
    Op.GET_CHILDREN2: ("string bool", "{string} stat"),
    Op.CHECK: ("string int", ""),
    Op.MULTI: ("multi", "multi"),
    Op.CREATE2: ("string buffer [acl] int", "string stat"),
    Op.RECONFIG: ("string string string long", "buffer stat"),
    Op.CHECK_WATCHES: ("string int", ""),
    Op.REMOVE_WATCHES: ("string int", ""),
    Op.CREATE_CONTAINER: ("string buffer [acl] int", "string stat"),
    Op.CREATE_TTL: ("string buffer [acl] int long", "string stat"),
    Op.MULTI_READ: ("multi", "multi"),
    Op.AUTH: ("int string buffer", ""),
    Op.SET_WATCHES: ("zxid [string] [string] [string]", ""),
    Op.SASL: ("buffer", "buffer"),
    Op.GET_EPHEMERALS: ("string", "{string}"),
    Op.GET_ALL_CHILDREN_NUMBER: ("string", "int"),
    Op.SET_WATCHES2: ("zxid [string] [string] [string] [string] [string]", ""),
    Op.ADD_WATCH: ("string int", "int"),
    Op.WHO_AM_I: ("", "{identity}"),
}
NUMBERS = {"bool": ">?", "int": ">i", "long": ">q"}
TUPLES = {"acl": "int string string", "identity": "string string"}
RESERVED_XIDS: dict[int, int] = {Op.PING: -2, Op.AUTH: -4, Op.SET_WATCHES: -8, Op.SET_WATCHES2: -8}
LAST_SEEN = "the last zxid that the session has seen"


class Stat(NamedTuple):
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    ephemeral_owner: int
    data_length: int
    num_children: int
    pzxid: int


class Request:
    """An opcode and its fields. If `body` is given, it replaces the encoded fields."""

    def __init__(self, op: int, *fields: Any, body: bytes | None = None) -> None:
        self.op, self.fields, self.body = op, fields, body

    @property
    def name(self) -> str:
        return Op(self.op).name if self.op in RECORDS else f"OPCODE_{self.op}"

    def __repr__(self) -> str:
        fields = self.fields if self.body is None else [self.body]
        shown = (
            f"<{len(field)} bytes>" if isinstance(field, bytes) and len(field) > 99 else repr(field) for field in fields
        )
        return f"{self.name}({', '.join(shown)})"

    def encode(self, last_zxid: int = 0) -> bytes:
        if self.body is not None:
            return self.body
        return encode_record(RECORDS[self.op][0], [last_zxid if field is LAST_SEEN else field for field in self.fields])


def encode_record(kinds: str, values: Any) -> bytes:
    return b"".join(encode(kind, value) for kind, value in zip(kinds.split(), values, strict=True))


def encode(kind: str, value: Any) -> bytes:
    if kind in NUMBERS or kind == "zxid":
        return struct.pack(NUMBERS.get(kind, ">q"), value)
    if kind in TUPLES:
        return encode_record(TUPLES[kind], value)
    if kind == "multi":
        parts = [struct.pack(">i?i", request.op, False, -1) + request.encode() for request in value]
        return b"".join(parts) + struct.pack(">i?i", -1, True, -1)
    if value is None:
        return encode("int", -1)
    if kind.startswith("["):
        return encode("int", len(value)) + b"".join(encode(kind[1:-1], item) for item in value)
    data: bytes = value.encode(errors="surrogateescape") if kind == "string" else value
    return encode("int", len(data)) + data


class Decoder:
    def __init__(self, data: bytes) -> None:
        self.data, self.offset = data, 0

    def unpack(self, layout: str) -> tuple[Any, ...]:
        values = struct.unpack_from(layout, self.data, self.offset)
        self.offset += struct.calcsize(layout)
        return values

    def record(self, kinds: str) -> list[Any]:
        return [self.value(kind) for kind in kinds.split()]

    def whole_record(self, kinds: str) -> list[Any]:
        """Decodes the rest. Missing or extra bytes appear in the result, so that a comparison reports them."""
        start = self.offset
        try:
            values = self.record(kinds)
        except (struct.error, KeyError):
            return [f"malformed: {self.data[start:].hex()}"]
        return [*values, f"extra: {self.data[self.offset :].hex()}"] if self.offset < len(self.data) else values

    def value(self, kind: str) -> Any:
        if kind in NUMBERS:
            return self.unpack(NUMBERS[kind])[0]
        if kind in TUPLES:
            return tuple(self.record(TUPLES[kind]))
        if kind == "stat":
            return Stat(*self.unpack(">qqqqiiiqiiq"))
        if kind == "multi":
            return self.multi()
        length = self.value("int")
        if length == -1:
            return None
        if kind[0] in "[{":
            items = [self.value(kind[1:-1]) for _ in range(length)]
            return items if kind[0] == "[" else sorted(items, key=repr)
        data = self.unpack(f"{length}s")[0]
        return data.decode(errors="surrogateescape") if kind == "string" else data

    def multi(self) -> list[list[Any]]:
        results = []
        while True:
            op, done, error = self.unpack(">i?i")
            results.append([op, error, *self.record("" if done else "int" if op == -1 else RECORDS[op][1])])
            if done:
                return results


@dataclass
class Reply:
    xid: int
    zxid: int
    error: int
    fields: list[Any]


@dataclass
class Event:
    zxid: int
    fields: list[Any]
    """The type, the state and the path."""
    position: int
    """The number of replies that arrived before it."""


@dataclass
class Session:
    id: int = 0
    password: bytes = bytes(16)
    last_zxid: int = 0


class Connection:
    def __init__(self, address: str, session: Session) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        self.session, self.xid, self.is_open = session, 0, True

    def close(self) -> None:
        self.is_open = False
        self.reader.close()
        self.socket.close()

    def write(self, frames: list[bytes]) -> None:
        try:
            self.socket.sendall(b"".join(encode("buffer", frame) for frame in frames))
        except ConnectionError:
            # The next read reports the closed connection, after any replies that were sent before.
            return

    def read(self) -> Decoder | None:
        """Returns the next frame, or None if the server has closed the connection."""
        try:
            if header := self.reader.read(4):
                return Decoder(self.reader.read(int.from_bytes(header, "big")))
        except ConnectionError:
            pass
        self.close()
        return None

    def handshake(self, timeout_ms: int, read_only: bool | None) -> list[Any]:
        """Returns the version, timeout, session id, password and any further bytes; or nothing if refused."""
        fields = [0, self.session.last_zxid, timeout_ms, self.session.id, self.session.password]
        self.write(
            [encode_record("int long int long buffer", fields) + (b"" if read_only is None else bytes([read_only]))]
        )
        frame = self.read()
        return frame.whole_record("int int long buffer") if frame else []

    def exchange(self, requests: list[Request]) -> tuple[list[Reply], list[Event]]:
        """Sends all requests at once, and reads until each has a reply or the connection closes."""
        frames = []
        for request in requests:
            self.xid += 1
            header = struct.pack(">ii", RESERVED_XIDS.get(request.op, self.xid), request.op)
            frames.append(header + request.encode(self.session.last_zxid))
        self.write(frames)
        replies: list[Reply] = []
        events: list[Event] = []
        while len(replies) < len(requests) and (frame := self.read()):
            xid, zxid, error = frame.unpack(">iqi")
            if xid == EVENT_XID and error == 0:
                events.append(Event(zxid, frame.whole_record("int int string"), len(replies)))
            else:
                kinds = "" if error else RECORDS.get(requests[len(replies)].op, ("", ""))[1]
                replies.append(Reply(xid, zxid, error, frame.whole_record(kinds)))
        return replies, events
