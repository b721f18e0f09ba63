// Command ads measures how long one changed endpoint takes to reach simulated proxies, beside go-control-plane's
// snapshot cache, and the memory of a real agent with many proxies. As root, it also
// measures real sidecars that load their destinations on demand, and their DNS queries. Last, it compares
// the CPU time of an inbound proxy with that of a minimal Envoy with mutual TLS, in alternating rounds, and
// paused streams and bulk transfers through two sidecars with those of the previous release.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

var (
	services  = flag.Int("services", 5000, "services in the mesh")
	endpoints = flag.Int("endpoints", 50000, "endpoints of all services")
	proxies   = flag.Int("proxies", 1000, "proxies that a change must reach; 0 skips this part")
	changes   = flag.Int("changes", 7, "changes to time")
	pods      = flag.Int("pods", 100, "proxies of the agent whose memory is measured; 0 skips this part")
	among     = flag.Int("among", 10000, "services in the mesh of the real sidecars; 0 skips this part")
	called    = flag.Int("called", 50, "services that an application calls")
	hosts     = flag.Int("hosts", 300, "hosts that ServiceEntries open, beside a tenth of them and none; 0 skips this part")
	rounds    = flag.Int("rounds", 31, "rounds that compare the inbound proxy's CPU time; 0 skips this part")
	transfers = flag.Int("transfers", 15, "rounds that compare bulk transfers with the previous release; 0 skips this part")
)

func main() {
	if len(os.Args) > 2 && (os.Args[1] == ours || os.Args[1] == snapshot) {
		parts.Check(flag.CommandLine.Parse(os.Args[3:]))
		serve(os.Args[1], os.Args[2])
		return
	}
	if len(os.Args) == 3 && os.Args[1] == application {
		serveApplication(os.Args[2])
		return
	}
	if len(os.Args) > 2 && os.Args[1] == client {
		callServices(parts.Must(strconv.Atoi(os.Args[2])), os.Args[3:])
		return
	}
	if len(os.Args) == 4 && os.Args[1] == egressPod {
		runEgressPod(os.Args[2], parts.Must(strconv.Atoi(os.Args[3])))
		return
	}
	flag.Parse()
	if *services < *called || *endpoints < *services || *changes < 1 || *called < 1 || (*among > 0 && *among < *called) {
		fmt.Fprintln(os.Stderr, "ads: need a service for each call, an endpoint for each service, one change and one call")
		os.Exit(2)
	}
	dir := parts.Must(os.MkdirTemp("", "ads"))
	defer os.RemoveAll(dir)
	parts.Check(os.Chmod(dir, 0o755)) // Envoy runs as another user
	ctx := context.Background()
	fmt.Printf("%d services, %d endpoints\n", *services, *endpoints)
	if *proxies > 0 {
		var medians []time.Duration
		for _, server := range []string{ours, snapshot} {
			took := timeChanges(ctx, dir, server)
			slices.Sort(took)
			medians = append(medians, statistics.Median(took))
			fmt.Printf("%s: a change reaches %d proxies in %.1f ms (median), %.1f ms (slowest)\n", server, *proxies,
				statistics.Median(took).Seconds()*1000, took[len(took)-1].Seconds()*1000)
		}
		fmt.Printf("ratio %.2f (targets: under 500 ms, ratio at most 1)\n", medians[0].Seconds()/medians[1].Seconds())
	}
	if *pods > 0 {
		measureAgent(ctx, dir)
	}
	if *among > 0 {
		measureSidecars(ctx, dir)
	}
	if *hosts > 0 {
		for _, n := range []int{0, *hosts / 10, *hosts} {
			measureHosts(ctx, dir, n)
		}
	}
	if *rounds > 0 {
		measureInbound(ctx, dir)
	}
	if *transfers > 0 {
		measureStreams(ctx, dir)
	}
}

func name(service int) string { return fmt.Sprintf("ns-%d/service-%d", service%50, service) }

func ip(network, n int) string { return fmt.Sprintf("%d.%d.%d.%d", network, n>>16, n>>8&255, n&255) }

// addresses returns a service's endpoints. Each revision replaces one of them.
func addresses(service, revision int) (all []string) {
	for n := service; n < *endpoints; n += *services {
		all = append(all, ip(10, n+1))
	}
	if revision > 0 {
		all[0] = ip(11, revision)
	}
	return all
}
