package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const clients = 64

// A connection sends HTTP requests with far less work than http.Client.
type connection struct {
	net.Conn
	reader *bufio.Reader
	body   bytes.Buffer
}

func dial(network, address string) *connection {
	conn := must(net.Dial(network, address))
	check(conn.SetDeadline(time.Now().Add(3 * time.Minute)))
	return &connection{Conn: conn, reader: bufio.NewReader(conn)}
}

// call reads the response into c.body, and returns its index.
func (c *connection) call(method, path, body string) (string, error) {
	const format = "%s /v1/%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s"
	if _, err := fmt.Fprintf(c, format, method, path, len(body), body); err != nil {
		return "", err
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return "", err
	}
	c.body.Reset()
	if _, err = c.body.ReadFrom(response.Body); err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s at %s: %s %s", method, path, c.RemoteAddr(), response.Status, &c.body)
	}
	return response.Header.Get("X-Consul-Index"), err
}

// withClients runs all clients concurrently, spread over the servers.
func withClients(c *cluster, network string, run func(conn *connection, client int)) {
	var group sync.WaitGroup
	for client := range clients {
		group.Add(1)
		go func() {
			defer group.Done()
			conn := dial(network, c.address(map[string]int{"tcp": 0, "udp": 10}[network], client))
			defer conn.Close()
			run(conn, client)
		}()
	}
	group.Wait()
}

type workload struct {
	network   string
	operation func(conn *connection, client, sequence int)
}

func (w workload) run(c *cluster) int64 {
	var count atomic.Int64
	deadline := time.Now().Add(duration)
	withClients(c, w.network, func(conn *connection, client int) {
		for more := true; more; more = time.Now().Before(deadline) {
			w.operation(conn, client, int(count.Add(1)))
		}
	})
	return count.Load()
}

// Every value is new, because neither server stores a write that changes nothing.
var kvWrites = workload{"tcp", func(conn *connection, client, _ int) {
	must(conn.call("PUT", fmt.Sprint("kv/bench/", client), fmt.Sprintf("%256d", time.Now().UnixNano())))
}}

func kvReads(query string) workload {
	return workload{"tcp", func(conn *connection, client, _ int) {
		must(conn.call("GET", fmt.Sprint("kv/bench/", client, query), ""))
	}}
}

// An A query with EDNS, so that both servers return every instance.
var dnsQueries = workload{"udp", func(conn *connection, _, sequence int) {
	const header = "\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x01"
	const question = "\x05s%04d\x07service\x06consul\x00\x00\x01\x00\x01"
	const edns = "\x00\x00\x29\x04\xd0\x00\x00\x00\x00\x00\x00"
	must(fmt.Fprintf(conn, header+question+edns, sequence%services))
	if answers := must(conn.reader.Peek(len(header)))[7]; answers < instancesPerService {
		log.Fatalf("%s returned %d DNS records", conn.RemoteAddr(), answers)
	}
	conn.reader.Reset(conn)
}}

// register adds an instance with a passing check to one of 100 nodes.
func register(conn *connection, service, instance int) {
	must(conn.call("PUT", "catalog/register", fmt.Sprintf(`{"Node":"node%[1]d","Address":"10.0.0.%[1]d",
		"Service":{"ID":"s%04[2]d-%[3]d","Service":"s%04[2]d","Tags":["v1"],"Port":8080},
		"Check":{"CheckID":"c%[2]d-%[3]d","Name":"up","ServiceID":"s%04[2]d-%[3]d","Status":"passing"}}`,
		1+(service*instancesPerService+instance)%100, service, instance)))
}

func fillCatalog(c *cluster) {
	withClients(c, "tcp", func(conn *connection, client int) {
		for n := client; n < services*instancesPerService; n += clients {
			register(conn, n/instancesPerService, n%instancesPerService)
		}
	})
}

// watchRegistrations blocks queries on every service, and registers instances one at a time. It
// returns the milliseconds from sending each registration until each of its watchers has it.
func watchRegistrations(c *cluster) (delays, memoryMiB []float64) {
	arrivals := make(chan time.Time, watchersPerService)
	for n := range services * watchersPerService {
		conn := dial("tcp", c.address(0, n))
		defer conn.Close()
		name := fmt.Sprintf("s%04d", n/watchersPerService)
		added := fmt.Appendf(nil, `"%s-%d"`, name, instancesPerService)
		index := must(conn.call("GET", "health/service/"+name, ""))
		go func() {
			for seen := false; ; {
				next, err := conn.call("GET", "health/service/"+name+"?index="+index, "")
				if errors.Is(err, net.ErrClosed) {
					return
				}
				index = must(next, err)
				if !seen && bytes.Contains(conn.body.Bytes(), added) {
					seen = true
					arrivals <- time.Now()
				}
			}
		}()
	}
	time.Sleep(duration)
	for service := range services / 2 {
		conn := dial("tcp", c.address(0, service))
		time.Sleep(10 * time.Millisecond)
		sent := time.Now()
		register(conn, service, instancesPerService)
		for range watchersPerService {
			delays = append(delays, (<-arrivals).Sub(sent).Seconds()*1000)
		}
		conn.Close()
	}
	return delays, c.memoryMiB()
}
