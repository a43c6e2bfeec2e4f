package main

import (
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const servers = 3

// The ports of server 0. Only one cluster runs at a time, so all clusters use the same ports.
const clientPort, peerPort, otherPort = 7000, 7010, 7020

type cluster struct {
	dir       string
	processes []*os.Process
	stopping  atomic.Bool
	exited    sync.WaitGroup
}

// A system is Synod or ZooKeeper.
type system struct {
	name string
	// command returns the command line of server n, which stores its data in an existing directory.
	command func(n int, data string) []string
	// liveHeapMiB is nil for a system without a garbage collector.
	liveHeapMiB func(pid int) float64
}

// enterNamespace restarts this program with its own network and process ids. All ports are then
// free, nothing leaves the machine, and the servers end with this process.
func enterNamespace() {
	if os.Getpid() == 1 {
		check(exec.Command("ip", "link", "set", "lo", "up").Run())
		return
	}
	unshare := strings.Fields("unshare --map-root-user --net --pid --fork --kill-child --mount-proc")
	check(syscall.Exec(must(exec.LookPath("unshare")), append(unshare, os.Args...), os.Environ()))
}

func address(port, n int) string {
	return fmt.Sprintf("127.0.0.1:%d", port+n%servers)
}

func synod(program string) system {
	var peers []string
	for n := range servers {
		peers = append(peers, fmt.Sprintf("n%d=http://%s", n, address(peerPort, n)))
	}
	return system{name: "Synod", command: func(n int, data string) []string {
		return []string{program, "--data-dir", data, "server", "--name", fmt.Sprint("n", n),
			"--initial-cluster", strings.Join(peers, ","), "--listen-zookeeper", address(clientPort, n),
			"--listen-peer", address(peerPort, n), "--listen-client", address(otherPort, n)}
	}}
}

// zooKeeper has the settings of zoo_sample.cfg and the heap limit of zkServer.sh. It syncs its log
// by default. The admin server is off, because its libraries are not installed.
func zooKeeper(libraries string) system {
	config := "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\n"
	for n := range servers {
		config += fmt.Sprintf("server.%d=%s:%d\n", n+1, address(peerPort, n), otherPort+n)
	}
	command := func(n int, data string) []string {
		file := filepath.Join(data, "zoo.cfg")
		check(os.WriteFile(file, fmt.Appendf(nil, "%sdataDir=%s\nclientPort=%d\n", config, data, clientPort+n), 0o644))
		check(os.WriteFile(filepath.Join(data, "myid"), fmt.Append(nil, n+1), 0o644))
		// Without the second flag, each JVM leaves a file in /tmp when it is killed.
		return []string{"java", "-Xmx1000m", "-XX:+PerfDisableSharedMem", "-XX:+ExitOnOutOfMemoryError",
			"-cp", filepath.Join(libraries, "*"), "org.apache.zookeeper.server.quorum.QuorumPeerMain", file}
	}
	return system{name: "ZooKeeper", command: command, liveHeapMiB: javaHeapMiB}
}

// javaHeapMiB runs a full collection, and returns the size of the objects that remain.
func javaHeapMiB(pid int) float64 {
	histogram := must(exec.Command("jcmd", strconv.Itoa(pid), "GC.class_histogram").Output())
	// The JVM removes this socket only when it exits normally.
	check(os.Remove(fmt.Sprint("/tmp/.java_pid", pid)))
	total := regexp.MustCompile(`(?m)^Total +\d+ +(\d+)`).FindSubmatch(histogram)
	if total == nil {
		log.Fatalf("jcmd printed no total: %s", histogram)
	}
	return must(strconv.ParseFloat(string(total[1]), 64)) / (1 << 20)
}

// start starts the servers with empty directories, and waits until all of them serve clients.
func (s system) start(parent string) *cluster {
	c := &cluster{dir: must(os.MkdirTemp(parent, s.name))}
	for n := range servers {
		data := filepath.Join(c.dir, strconv.Itoa(n))
		check(os.Mkdir(data, 0o700))
		args := s.command(n, data)
		command := exec.Command(args[0], args[1:]...)
		output := must(os.Create(data + ".log"))
		command.Stdout, command.Stderr = output, output
		check(command.Start())
		c.processes = append(c.processes, command.Process)
		c.exited.Add(1)
		go func() {
			defer c.exited.Done()
			if err := command.Wait(); !c.stopping.Load() {
				log.Fatalf("%s exited: %v\n%s", s.name, err, must(os.ReadFile(output.Name())))
			}
		}()
	}
	deadline := time.Now().Add(time.Minute)
	for n := range servers {
		for !hasLeader(n) {
			if time.Now().After(deadline) {
				log.Fatalf("%s has no leader after a minute", s.name)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	return c
}

func hasLeader(n int) bool {
	conn, err := net.Dial("tcp", address(clientPort, n))
	if err != nil {
		return false
	}
	defer conn.Close()
	check(conn.SetDeadline(time.Now().Add(5 * time.Second)))
	if _, err = io.WriteString(conn, "srvr"); err != nil {
		return false
	}
	status, err := io.ReadAll(conn)
	return err == nil && regexp.MustCompile("Mode: (leader|follower)").Match(status)
}

func (c *cluster) stop() {
	c.stopping.Store(true)
	for _, process := range c.processes {
		check(process.Kill())
	}
	c.exited.Wait()
	check(os.RemoveAll(c.dir))
}

// procField returns a number that follows the marker in a file of the process.
func procField(pid int, file, marker string, index int) float64 {
	_, rest, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)))), marker)
	return must(strconv.ParseFloat(strings.Fields(rest)[index], 64))
}

func cpuSeconds(pid int) float64 {
	const userTime, systemTime, ticksPerSecond = 11, 12, 100
	return (procField(pid, "stat", ")", userTime) + procField(pid, "stat", ")", systemTime)) / ticksPerSecond
}

func anonymousMiB(pid int) float64 {
	return procField(pid, "status", "RssAnon:", 0) / 1024
}

func (c *cluster) cpuSeconds() (sum float64) {
	for _, process := range c.processes {
		sum += cpuSeconds(process.Pid)
	}
	return sum
}

// median measures every server.
func (c *cluster) median(measure func(pid int) float64) float64 {
	var values []float64
	for _, process := range c.processes {
		values = append(values, measure(process.Pid))
	}
	return percentile(values, 50)
}
