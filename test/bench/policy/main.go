// Command policy measures decisions by policies, what one changed policy costs in a large mesh, and how fast a change comes to all proxies. It owns the
// workloads, policies and clients that it makes up. It refuses to compare with a figure of another run: each floor is measured beside.
//
//	policy decide shape=S policies=N time=Nns floor=Nns ratio=N allocations=N target=1000ns met|missed
//	policy change loaded=Nms statuses=Nms policies=N workloads=N            (what all of it costs once)
//	policy change scope=S policies=N workloads=N touched=N attach=Nms each=Nms time=Nms floor=Nms ratio=N all=Nms target=10ms met|missed
//	policy scale layout=S command=S cpu1000=Nms cpu10000=Nms ratio=N target=15 met|missed
//	policy linkerd namespaces=N policies=N pods=N time=Nms max=Nms floor=Nms ratio=N index=NMB target=1000ms,100MB met|missed
//
// The floor of a decision is one look-up in a map of as many callers. Of a change, "attach" is the time of working out the sets that it touches, all of them;
// "each" is the median time of making one of those ready and compiling it for Envoy, which is what the workload's own agent does; "time" is both. "all" is
// as if one machine compiled for all workloads that are touched, one after the other. The floor is a look at whom each policy selects.
//
// Scale runs `chancery policy check` and `diff`, with three policies edited or all, on 1,000 and on 10,000 policies.
//
//	go run ./test/bench/policy
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "policy:", err)
		os.Exit(1)
	}
}

// measurements are the parts of the benchmark, in their order.
var measurements = []struct {
	name string
	run  func(context.Context, io.Writer) error
}{
	{"decide", decide},
	{"change", change},
	{"scale", scale},
	{"linkerd", linkerdWatch},
}

func run(ctx context.Context, args []string, stdout io.Writer) error {
	flags := flag.NewFlagSet("policy", flag.ContinueOnError)
	only := flags.String("only", "", "the part that is measured; empty: all")
	flags.StringVar(&onlyLayouts, "layout", "", "scale measures the layouts whose names start with this")
	if err := flags.Parse(args); err != nil {
		return err
	}
	var failed []error
	known := *only == ""
	for _, p := range measurements {
		if *only == "" || *only == p.name {
			known = true
			if err := p.run(ctx, stdout); err != nil {
				failed = append(failed, fmt.Errorf("%s: %w", p.name, err))
			}
		}
	}
	if !known {
		return fmt.Errorf("there is no part %q", *only)
	}
	return errors.Join(failed...)
}

// The limits are multiples of a floor, so they hold on a slow machine too. Each is about twice the highest usual ratio.
const (
	limitDecide = 70
	limitChange = 12
)

// withinLimit returns an error if the ratio of a time to its floor exceeds the limit.
func withinLimit(what string, ratio, limit float64) error {
	if ratio > limit {
		return fmt.Errorf("%s took %.1f x its floor; the limit is %g x", what, ratio, limit)
	}
	return nil
}

// verdict says whether a target was met.
func verdict(met bool) string {
	if met {
		return "met"
	}
	return "missed"
}
