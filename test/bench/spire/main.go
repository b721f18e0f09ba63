// Command spire compares Chancery with SPIRE: the time from a registration to its SVID, and the rate of JWT-SVIDs.
//
// Each runs as a server and an agent on loopback, enrolled with a join token, and is measured through go-spiffe.
// Settings are the defaults, except that Chancery's JWT-SVIDs are enabled and SPIRE's limit of 500 signatures a second
// is off.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

var (
	registrations = flag.Int("registrations", 200, "registrations to time; 0 skips them")
	interval      = flag.Duration("interval", 200*time.Millisecond, "time between registrations")
	clients       = flag.Int("clients", 16, "concurrent JWT-SVID clients, each with its own connection")
	duration      = flag.Duration("duration", 5*time.Second, "length of each JWT-SVID round")
	rounds        = flag.Int("rounds", 3, "JWT-SVID rounds, which alternate between the systems; 0 skips them")
	tools         = flag.String("tools", cmp.Or(os.Getenv("CHANCERY_TOOLS"), ".tools"),
		"directory with spire-server and spire-agent")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir := parts.Must(os.MkdirTemp("", "spire"))
	defer os.RemoveAll(dir)
	ours := newSystem("Chancery", dir)
	theirs := newSystem("SPIRE", dir)
	defer ours.stop()
	defer theirs.stop()
	startChancery(ctx, ours)
	startSPIRE(ctx, theirs, parts.Must(filepath.Abs(*tools)))
	both := []*system{ours, theirs}
	for _, s := range both {
		s.awaitWorkload(ctx)
	}
	if *rounds > 0 {
		fmt.Printf("JWT-SVIDs with %d clients, median of %d rounds of %s; SPIRE's signing rate limit is off\n",
			*clients, *rounds, *duration)
		fmt.Printf("  ratio %.2f (target 2)\n", compareJWTs(ctx, both, "distinct audiences", true))
		fmt.Printf("  ratio %.2f\n", compareJWTs(ctx, both, "one audience (cached)", false))
	}
	if *registrations > 0 {
		fmt.Printf("registration to SVID, %d times (target: p99 under 100ms); Chancery from the start of the admin "+
			"call, SPIRE from its end\n", *registrations)
		for _, s := range both {
			times := s.timeRegistrations(ctx)
			at := func(percent int) time.Duration {
				return times[(len(times)*percent+99)/100-1].Round(100 * time.Microsecond)
			}
			fmt.Printf("  %-8s p50 %s, p99 %s, max %s\n", s.name, at(50), at(99), at(100))
		}
	}
}

// compareJWTs prints the median round of two systems, and returns the ratio of their rates.
func compareJWTs(ctx context.Context, both []*system, title string, distinct bool) float64 {
	results := make([][]round, len(both))
	for range *rounds {
		for i, s := range both {
			results[i] = append(results[i], s.fetchJWTs(ctx, distinct))
		}
	}
	var rates []float64
	for i, all := range results {
		slices.SortFunc(all, func(a, b round) int { return cmp.Compare(a.rate, b.rate) })
		r := all[len(all)/2]
		fmt.Printf("  %-8s %s: %.0f/s; CPU for each: server %s, agent %s, client %s\n", both[i].name, title, r.rate,
			r.cpu[0], r.cpu[1], r.cpu[2])
		rates = append(rates, r.rate)
	}
	return rates[0] / rates[1]
}
