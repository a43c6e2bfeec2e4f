package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"time"
)

const valueSize, parents, nodesPerClient, nodesPerMulti = 100, 1000, 16, 100
const persistent, sequential = 0, 2

// A shape is a number of connections, and of requests that each one keeps in flight.
type shape struct{ connections, depth int }

var shapes = []shape{{64, 1}, {16, 32}}

type client struct {
	*connection
	id int
	// root is unique to one run of one workload.
	root        []byte
	path, value []byte
	lastSuffix  int
}

// A workload encodes a client's request number n, and checks the body of the reply to it.
type workload struct {
	name   string
	target float64
	// prepare returns the paths below the root that have to exist.
	prepare func(s shape) []string
	request func(c *client, n int)
	verify  func(c *client, n int, body []byte) bool
}

var creates = workload{"creates under many parents", 3,
	func(shape) []string { return numbered(parents) },
	func(c *client, n int) {
		c.begin(opCreate).createFields(c.childPath(n), c.randomValue(), persistent).end()
	},
	func(c *client, n int, body []byte) bool { return bytes.Equal(firstField(body), c.childPath(n)) },
}

var sequentialCreates = workload{"sequential creates under one parent", 3,
	func(shape) []string { return nil },
	func(c *client, _ int) { c.begin(opCreate).createFields(c.pathOf(0), c.randomValue(), sequential).end() },
	func(c *client, n int, body []byte) bool {
		previous := c.lastSuffix
		suffix, found := bytes.CutPrefix(firstField(body), c.pathOf(0))
		c.lastSuffix = must(strconv.Atoi(string(suffix)))
		return found && (n == 0 || c.lastSuffix > previous)
	},
}

var sets = workload{"sets", 3, ownNodes,
	func(c *client, n int) { c.begin(opSetData).bytes(c.ownPath(n)).bytes(c.randomValue()).ints(-1).end() },
	func(_ *client, n int, stat []byte) bool {
		const versionOffset = 32
		return intAt(stat, versionOffset) == n/nodesPerClient+1
	},
}

var gets = workload{"gets", 1.5, ownNodes,
	func(c *client, n int) { c.begin(opGetData).bytes(c.ownPath(n)).flag(false).end() },
	func(c *client, n int, body []byte) bool {
		data := firstField(body)
		return len(data) == valueSize && bytes.HasSuffix(data, c.ownPath(n))
	},
}

var workloads = []workload{creates, sequentialCreates, sets, gets}

func numbered(count int) (paths []string) {
	for n := range count {
		paths = append(paths, fmt.Sprint("/", n))
	}
	return paths
}

func ownNodes(s shape) []string {
	return numbered(s.connections * nodesPerClient)
}

// pathOf returns the path of a node below the root. The next call overwrites it.
func (c *client) pathOf(numbers ...int) []byte {
	c.path = append(c.path[:0], c.root...)
	for _, number := range numbers {
		c.path = strconv.AppendInt(append(c.path, '/'), int64(number), 10)
	}
	return c.path
}

func (c *client) ownPath(n int) []byte {
	return c.pathOf(c.id*nodesPerClient + n%nodesPerClient)
}

// childPath returns a path that no other request has. Clients start at different parents.
func (c *client) childPath(n int) []byte {
	return c.pathOf((c.id*61+n)%parents, n*100+c.id)
}

// randomValue returns bytes that no server can compress or share. The next call overwrites them.
func (c *client) randomValue() []byte {
	for c.value = c.value[:0]; len(c.value) < valueSize; {
		c.value = binary.BigEndian.AppendUint32(c.value, rand.Uint32())
	}
	return c.value
}

// createAll creates nodes in multis. The node function returns the path and the data of node n.
func (c *connection) createAll(count int, node func(n int) (path, data []byte)) {
	for first := 0; first < count; first += nodesPerMulti {
		c.begin(opMulti)
		for n := first; n < min(first+nodesPerMulti, count); n++ {
			path, data := node(n)
			c.ints(opCreate).flag(false).ints(-1).createFields(path, data, persistent)
		}
		if results := c.ints(-1).flag(true).ints(-1).call(); intAt(results, 0) != opCreate {
			log.Fatalf("a multi failed at %s: %x", c.RemoteAddr(), results)
		}
	}
}

var roots int

// connect creates a new root with the given nodes, and returns clients that are spread over the servers.
func connect(count int, paths []string) (clients []*client) {
	roots++
	root := fmt.Sprint("/bench", roots)
	paths = append([]string{""}, paths...)
	for id := range count {
		c := &client{connection: dial(id), id: id, root: []byte(root)}
		if id == 0 {
			c.createAll(len(paths), func(n int) (path, data []byte) {
				return []byte(root + paths[n]), fmt.Appendf(nil, "%*s", valueSize, root+paths[n])
			})
		}
		c.begin(opSync).bytes(c.root).call()
		clients = append(clients, c)
	}
	return clients
}

func concurrently(clients []*client, run func(c *client)) {
	var group sync.WaitGroup
	for _, c := range clients {
		group.Add(1)
		go func() {
			defer group.Done()
			run(c)
		}()
	}
	group.Wait()
}

// drive keeps depth requests in flight until the deadline, and returns each one's latency in ms.
// It replaces all replies that arrived together with one write, as client libraries do.
func (w workload) drive(c *client, depth int, deadline time.Time) (latencies []float64) {
	sentAt := make([]time.Time, depth)
	sent := 0
	for now := time.Now(); ; {
		if sent == 0 || now.Before(deadline) {
			for ; sent < len(latencies)+depth; sent++ {
				sentAt[sent%depth] = now
				w.request(c, sent)
			}
			c.flush()
		} else if len(latencies) == sent {
			return latencies
		}
		for more := true; more; more = c.reader.Buffered() > 0 {
			n, body := len(latencies), c.readReply()
			if !w.verify(c, n, body) {
				log.Fatalf("%s: wrong reply %d from %s: %q", w.name, n, c.RemoteAddr(), body)
			}
			now = time.Now()
			latencies = append(latencies, now.Sub(sentAt[n%depth]).Seconds()*1000)
		}
	}
}

type result struct{ rate, p50Ms, p99Ms, serverMicros, clientMicros float64 }

func (w workload) run(servers *cluster, s shape, duration time.Duration) result {
	clients := connect(s.connections, w.prepare(s))
	defer concurrently(clients, (*client).closeSession)
	perClient := make([][]float64, len(clients))
	started, serverCPU, clientCPU := time.Now(), servers.cpuSeconds(), cpuSeconds(os.Getpid())
	concurrently(clients, func(c *client) { perClient[c.id] = w.drive(c, s.depth, started.Add(duration)) })
	seconds := time.Since(started).Seconds()
	serverCPU, clientCPU = servers.cpuSeconds()-serverCPU, cpuSeconds(os.Getpid())-clientCPU
	var latencies []float64
	for _, some := range perClient {
		latencies = append(latencies, some...)
	}
	count := float64(len(latencies))
	return result{count / seconds, percentile(latencies, 50), percentile(latencies, 99),
		serverCPU * 1e6 / count, clientCPU * 1e6 / count}
}

// fill creates the given number of nodes, and checks that every server has all of them.
func fill(nodes int) {
	const connections = 10
	clients := connect(connections, numbered(parents))
	concurrently(clients, func(c *client) {
		c.createAll(nodes/connections, func(n int) (path, data []byte) { return c.childPath(n), c.randomValue() })
	})
	for _, c := range clients[:servers] {
		c.begin(opSync).bytes(c.root).call()
		if count := intAt(c.begin(opCountDescendants).bytes(c.root).call(), 0); count != nodes+parents {
			log.Fatalf("%s has %d nodes instead of %d", c.RemoteAddr(), count, nodes+parents)
		}
	}
	concurrently(clients, (*client).closeSession)
}
