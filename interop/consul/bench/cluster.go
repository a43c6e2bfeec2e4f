package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const servers = 3

// A cluster's server n serves HTTP on basePort+n, and DNS on basePort+10+n.
type cluster struct {
	name     string
	basePort int
	pids     []int
}

// enterNamespace restarts this program with its own network and process ids. All ports are then
// free, nothing leaves the machine, and the servers end with this process.
func enterNamespace() {
	if os.Getpid() == 1 {
		check(exec.Command("ip", "link", "set", "lo", "up").Run())
		return
	}
	unshare := strings.Fields("unshare --map-root-user --net --pid --fork --kill-child --mount-proc")
	var files syscall.Rlimit
	check(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	files.Cur = files.Max
	check(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files))
	check(syscall.Exec(must(exec.LookPath("unshare")), append(unshare, os.Args...), os.Environ()))
}

func (c *cluster) address(offset, n int) string {
	return fmt.Sprintf("127.0.0.1:%d", c.basePort+offset+n%servers)
}

func (c *cluster) spawn(program, dir string, args ...string) {
	data := filepath.Join(dir, fmt.Sprint(c.name, len(c.pids)))
	command := exec.Command(program, append(args, "--data-dir", data)...)
	output := must(os.Create(data + ".log"))
	command.Stdout, command.Stderr = output, output
	check(command.Start())
	c.pids = append(c.pids, command.Process.Pid)
	go func() {
		err := command.Wait()
		log.Fatalf("%s exited: %v\n%s", c.name, err, must(os.ReadFile(output.Name())))
	}()
}

func startSynod(program, dir string) *cluster {
	c := &cluster{name: "synod", basePort: 7000}
	var peers []string
	for n := range servers {
		peers = append(peers, fmt.Sprintf("n%d=http://%s", n, c.address(20, n)))
	}
	for n := range servers {
		c.spawn(program, dir, "server", "--name", fmt.Sprint("n", n),
			"--initial-cluster", strings.Join(peers, ","),
			"--listen-consul", c.address(0, n), "--listen-dns", c.address(10, n),
			"--listen-peer", c.address(20, n), "--listen-client", c.address(30, n))
	}
	return c
}

func startConsul(program, dir string) *cluster {
	c := &cluster{name: "consul", basePort: 8000}
	for n := range servers {
		port := c.basePort + n
		config := fmt.Sprintf(`disable_update_check = true
			limits { http_max_conns_per_client = 100000 }
			ports { http = %d, dns = %d, server = %d, serf_lan = %d, serf_wan = -1 }`,
			port, port+10, port+20, port+30)
		c.spawn(program, dir, "agent", "-server", "-node", fmt.Sprint("n", n), "-bind", "127.0.0.1",
			"-bootstrap-expect", fmt.Sprint(servers), "-retry-join", c.address(30, 0),
			"-retry-interval", "1s", "-log-level", "err", "-hcl", config)
	}
	return c
}

func (c *cluster) waitReady() {
	deadline := time.Now().Add(time.Minute)
	for n := 0; n < servers; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			log.Fatalf("%s has no leader after a minute", c.name)
		}
		if response, err := http.Get("http://" + c.address(0, n) + "/v1/catalog/nodes"); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				n++
			}
		}
	}
}

// procField returns a number that follows the marker in a file of the process.
func procField(pid int, file, marker string, index int) float64 {
	_, rest, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)))), marker)
	return must(strconv.ParseFloat(strings.Fields(rest)[index], 64))
}

func (c *cluster) cpuSeconds() (sum float64) {
	const userTime, systemTime, ticksPerSecond = 11, 12, 100
	for _, pid := range c.pids {
		sum += procField(pid, "stat", ")", userTime) + procField(pid, "stat", ")", systemTime)
	}
	return sum / ticksPerSecond
}

func (c *cluster) memoryMiB() (sizes []float64) {
	for _, pid := range c.pids {
		sizes = append(sizes, procField(pid, "status", "RssAnon:", 0)/1024)
	}
	return sizes
}
