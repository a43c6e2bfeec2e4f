package main

import (
	"bufio"
	"encoding/binary"
	"log"
	"net"
	"time"
)

const opCreate, opGetData, opSetData, opSync, opMulti, opCountDescendants, opClose = 1, 4, 5, 9, 14, 104, -11

// A connection has one session. It encodes and decodes without allocating.
type connection struct {
	net.Conn
	reader         *bufio.Reader
	output         []byte
	frameStart     int
	sent, received int
}

func dial(server int) *connection {
	conn := must(net.Dial("tcp", address(clientPort, server)))
	check(conn.SetDeadline(time.Now().Add(5 * time.Minute)))
	c := &connection{Conn: conn, reader: bufio.NewReaderSize(conn, 64<<10)}
	const version, timeoutMs = 0, 40_000
	var noZxid, noSession [2]int
	c.ints(0, version).ints(noZxid[:]...).ints(timeoutMs).ints(noSession[:]...).bytes(make([]byte, 16)).flag(false).end()
	c.flush()
	if intAt(c.readFrame(), 4) <= 0 {
		log.Fatalf("%s refused a session", c.RemoteAddr())
	}
	return c
}

func (c *connection) closeSession() {
	c.begin(opClose).call()
	check(c.Close())
}

// begin starts a request. Its fields follow, and then end.
func (c *connection) begin(op int) *connection {
	c.frameStart = len(c.output)
	c.sent++
	return c.ints(0, c.sent, op)
}

func (c *connection) end() {
	binary.BigEndian.PutUint32(c.output[c.frameStart:], uint32(len(c.output)-c.frameStart-4))
}

func (c *connection) ints(values ...int) *connection {
	for _, value := range values {
		c.output = binary.BigEndian.AppendUint32(c.output, uint32(value))
	}
	return c
}

func (c *connection) flag(value bool) *connection {
	c.output = append(c.output, 0)
	if value {
		c.output[len(c.output)-1] = 1
	}
	return c
}

func (c *connection) bytes(value []byte) *connection {
	c.output = append(c.ints(len(value)).output, value...)
	return c
}

// createFields appends the fields of a create with an open ACL.
func (c *connection) createFields(path, data []byte, flags int) *connection {
	const entries, allPermissions = 1, 31
	c.bytes(path).bytes(data).ints(entries, allPermissions)
	return c.bytes([]byte("world")).bytes([]byte("anyone")).ints(flags)
}

func (c *connection) flush() {
	must(c.Write(c.output))
	c.output = c.output[:0]
}

// call ends the request, sends it, and returns the body of its reply.
func (c *connection) call() []byte {
	c.end()
	c.flush()
	return c.readReply()
}

// readFrame returns bytes that are valid until the next read.
func (c *connection) readFrame() []byte {
	size := 4 + intAt(must(c.reader.Peek(4)), 0)
	frame := must(c.reader.Peek(size))
	must(c.reader.Discard(size))
	return frame[4:]
}

// readReply checks that the next reply is in order and successful, and returns its body.
func (c *connection) readReply() []byte {
	frame := c.readFrame()
	c.received++
	if xid, code := intAt(frame, 0), intAt(frame, 12); xid != c.received || code != 0 {
		log.Fatalf("%s replied to request %d with xid %d and error %d", c.RemoteAddr(), c.received, xid, code)
	}
	return frame[16:]
}

func intAt(data []byte, offset int) int {
	return int(int32(binary.BigEndian.Uint32(data[offset:])))
}

// firstField returns the string or buffer at the start of a body.
func firstField(body []byte) []byte {
	return body[4 : 4+intAt(body, 0)]
}
