package main

import (
	"fmt"
	"io"
	"math"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
)

// The fleets that have a target for the time until the root is distrusted.
const (
	smallSVIDs, smallSeconds = 1500, 8
	largePods, largeSeconds  = 150_000, 60
	largeServers, largeCores = 3, 2 // cores of each server
)

// These repeat the pacing of sync/hub and rotate/evidence.
const (
	reissueWindow, grantOverhead = 256, 7 // in SVIDs
	reportsPerSecond             = 1000   // that a server requests
	scannedPerSecond             = 25_000 // consumers
)

// summarize prints the medians of some rounds.
func summarize(w io.Writer, who string, rounds []*measured) {
	if len(rounds) == 0 {
		return
	}
	median := func(of func(*measured) float64) float64 {
		var all []float64
		for _, m := range rounds {
			all = append(all, of(m))
		}
		return statistics.Median(all)
	}
	c := rounds[0].config
	target := ""
	if c.svids == smallSVIDs {
		target = fmt.Sprintf(" target=%ds", smallSeconds)
	}
	confirmed := median(func(m *measured) float64 { return m.confirmed.Seconds() })
	fmt.Fprintf(w, "median who=%s svids=%d servers=%d rounds=%d distrusted=%.1fs confirmed=%.1fs%s\n", who, c.svids,
		c.servers, len(rounds), median(func(m *measured) float64 { return m.exposed.Seconds() }), confirmed, target)
	if c.servers != largeServers {
		return
	}
	serverCPU := median(func(m *measured) float64 { return m.servers.Seconds() }) / float64(c.svids)
	agentCPU := median(func(m *measured) float64 { return m.used[1].Seconds() }) / float64(c.svids)
	server, agents, pacing := estimate(serverCPU, agentCPU, float64(c.svids)/float64(c.nodes))
	fmt.Fprintf(w, "calculated who=%s pods=%d servers=%d seconds=%.0f target=%d "+
		"measured=%.1fs server-cpu=%.1fs agent-cpu=%.1fs pacing=%.1fs\n", who, largePods, largeServers,
		confirmed+server+agents+pacing, largeSeconds, confirmed, server, agents, pacing)
}

// estimate returns the seconds that the large fleet adds to a measured rotation, given the CPU seconds for each SVID:
// the servers' in all phases, and the agents' in the re-issue. The parts overlap, so their sum errs on the high side. It
// assumes evenly loaded servers, agents with their own CPUs, and a store that is no slower than the measured one.
func estimate(serverCPU, agentCPU, podsPerNode float64) (server, agents, pacing float64) {
	const svids = largePods / largeServers // of each server
	nodes := largePods / podsPerNode
	turns := math.Ceil(reissueWindow / (podsPerNode + grantOverhead)) // agents that renew at the same time
	// In each of three phases, a server asks its agents for a report, and twice waits for a scan of all agents.
	phase := nodes/largeServers/reportsPerSecond + 2*nodes/scannedPerSecond
	return svids * serverCPU / largeCores, svids * agentCPU / turns, 3 * phase
}
