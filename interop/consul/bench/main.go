// Compares three Synod servers with three Consul servers. Run it with `cargo xtask bench-consul`.
//
// Both clusters share this machine with the load generator, and get the same load in alternation.
package main

import (
	"flag"
	"fmt"
	"log"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"
)

const instancesPerService, watchersPerService = 10, 5

var services, rounds, duration = 1000, 3, 3 * time.Second

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func percentile(values []float64, percent int) float64 {
	slices.Sort(values)
	return values[len(values)*percent/100]
}

func row(name string, values [2][]float64, percent int) {
	synod, consul := percentile(values[0], percent), percentile(values[1], percent)
	fmt.Printf("| %s | %.1f | %.1f | %.2f |\n", name, synod, consul, synod/consul)
}

// compare prints the median rate, and the CPU time that all three servers spend per operation.
func compare(name string, clusters [2]*cluster, load workload) {
	var rates, costs [2][]float64
	for range rounds {
		for i, c := range clusters {
			started, cpu := time.Now(), c.cpuSeconds()
			count := float64(load.run(c))
			rates[i] = append(rates[i], count/time.Since(started).Seconds())
			costs[i] = append(costs[i], (c.cpuSeconds()-cpu)*1e6/count)
		}
	}
	row(name+" per second", rates, 50)
	row(name+", server CPU µs each", costs, 50)
}

func main() {
	synod := flag.String("synod", "", "the synod binary")
	consul := flag.String("consul", "", "the consul binary")
	dir := flag.String("dir", "", "an empty directory on a disk")
	quick := flag.Bool("quick", false, "run one short round with few services")
	flag.Parse()
	if *quick {
		services, rounds, duration = 10, 1, 300*time.Millisecond
	}
	enterNamespace()
	clusters := [2]*cluster{startSynod(*synod, *dir), startConsul(*consul, *dir)}
	for _, c := range clusters {
		c.waitReady()
	}
	version, _, _ := strings.Cut(string(must(exec.Command(*consul, "version").Output())), "\n")
	fmt.Printf("%d CPUs, %d clients, %d instances of %d services, %d blocked queries\n\n",
		runtime.NumCPU(), clients, services*instancesPerService, services, services*watchersPerService)
	fmt.Printf("| | Synod | %s | ratio |\n|---|---|---|---|\n", version)

	// The catalog comes first, so that the memory excludes a different number of KV writes.
	var delays, memory [2][]float64
	for i, c := range clusters {
		fillCatalog(c)
		delays[i], memory[i] = watchRegistrations(c)
	}
	row("registration to watcher, p50 ms", delays, 50)
	row("registration to watcher, p99 ms", delays, 99)
	row("anonymous memory of the median server, MiB", memory, 50)
	compare("DNS queries", clusters, dnsQueries)
	compare("KV writes", clusters, kvWrites)
	compare("KV reads", clusters, kvReads(""))
	compare("stale KV reads", clusters, kvReads("?stale"))
}
