// Compares three Synod members with three ZooKeeper servers. Run it with `cargo xtask bench-zookeeper`.
//
// One cluster runs at a time, and shares this machine with the load generator.
package main

import (
	"flag"
	"fmt"
	"log"
	"os/exec"
	"runtime"
	"slices"
	"time"
)

const memoryTarget = 0.5

var nodes, duration = 1_000_000, 4 * time.Second
var synodWarmUp, jvmWarmUp = time.Second, 5 * time.Second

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

type scenario struct {
	workload string
	shape    shape
}

type report struct {
	name                   string
	results                map[scenario]result
	memoryMiB, liveHeapMiB float64
}

func measure(s system, dir string, warmUp time.Duration) report {
	r := report{name: s.name, results: map[scenario]result{}}
	log.Printf("%s: warming up", s.name)
	c := s.start(dir)
	// The JVM compiles the code of every workload before any is measured.
	for _, w := range workloads {
		for _, shape := range shapes {
			if warmUp > 0 {
				w.run(c, shape, warmUp)
			}
		}
	}
	// Creates come last, because they enlarge the tree and its snapshots.
	for i := range workloads {
		w := workloads[len(workloads)-1-i]
		log.Printf("%s: %s", s.name, w.name)
		for _, shape := range shapes {
			r.results[scenario{w.name, shape}] = w.run(c, shape, duration)
		}
	}
	c.stop()

	// A new cluster has the same nodes in both systems, whatever their rates were.
	log.Printf("%s: memory", s.name)
	c = s.start(dir)
	defer c.stop()
	fill(nodes)
	time.Sleep(duration)
	r.memoryMiB = c.median(anonymousMiB)
	if _, err := exec.LookPath("jcmd"); err == nil && s.liveHeapMiB != nil {
		r.liveHeapMiB = s.liveHeapMiB(c.processes[0].Pid)
	}
	return r
}

func verdict(isMet bool) string {
	if isMet {
		return "met"
	}
	return "missed"
}

func printDetails(reports []report) {
	fmt.Println("| workload | connections × in flight | system | per second | p50 ms | p99 ms | servers' CPU µs each | clients' CPU µs each |")
	fmt.Println("|---|---|---|---|---|---|---|---|")
	for _, w := range workloads {
		for _, s := range shapes {
			for _, report := range reports {
				r := report.results[scenario{w.name, s}]
				fmt.Printf("| %s | %d × %d | %s | %.0f | %.2f | %.2f | %.1f | %.1f |\n", w.name, s.connections, s.depth,
					report.name, r.rate, r.p50Ms, r.p99Ms, r.serverMicros, r.clientMicros)
			}
		}
	}
}

func printRatios(ours, theirs report) {
	fmt.Println("| | Synod | ZooKeeper | ratio | target |\n|---|---|---|---|---|")
	for _, w := range workloads {
		for _, s := range shapes {
			a, b := ours.results[scenario{w.name, s}].rate, theirs.results[scenario{w.name, s}].rate
			fmt.Printf("| %s per second, %d × %d | %.0f | %.0f | %.2f | ≥ %g: %s |\n",
				w.name, s.connections, s.depth, a, b, a/b, w.target, verdict(a/b >= w.target))
		}
	}
	a, b := ours.memoryMiB, theirs.memoryMiB
	fmt.Printf("| anonymous memory of the median server with %d nodes, MiB | %.0f | %.0f | %.2f | ≤ %g: %s |\n",
		nodes, a, b, a/b, memoryTarget, verdict(a/b <= memoryTarget))
	if heap := theirs.liveHeapMiB; heap > 0 {
		fmt.Printf("| the same against ZooKeeper's live heap, MiB | %.0f | %.0f | %.2f | |\n", a, heap, a/heap)
	}
}

func main() {
	program := flag.String("synod", "", "the synod binary")
	libraries := flag.String("zookeeper", "", "the directory with ZooKeeper's jars; without it, only Synod runs")
	dir := flag.String("dir", "", "a directory on a disk")
	quick := flag.Bool("quick", false, "run each workload briefly, with few nodes")
	flag.Parse()
	if *quick {
		nodes, duration, synodWarmUp, jvmWarmUp = 5000, 200*time.Millisecond, 0, 0
	}
	enterNamespace()
	log.SetFlags(log.Ltime)
	reports := []report{measure(synod(*program), *dir, synodWarmUp)}
	if *libraries != "" {
		reports = append(reports, measure(zooKeeper(*libraries), *dir, jvmWarmUp))
	}
	fmt.Printf("%d CPUs, %d servers, values of %d bytes, %s per workload\n\n", runtime.NumCPU(), servers, valueSize, duration)
	if *quick {
		fmt.Print("A quick run has no warm-up. It tests the benchmark, and its figures mean nothing.\n\n")
	}
	printDetails(reports)
	fmt.Println()
	if len(reports) == 2 {
		printRatios(reports[0], reports[1])
	} else {
		fmt.Printf("anonymous memory of the median server with %d nodes: %.0f MiB\n", nodes, reports[0].memoryMiB)
	}
}
