// Command keytypes measures what a certificate and a handshake cost with ML-DSA-65 and ML-DSA-87 beside P-256. Root,
// issuer and leaves all have the measured type.
//
// Times are processor time, the median of rounds in which the key types take turns. A certificate costs the agent a
// key, a CSR and the verification of the chain. It costs the server the verification of the CSR, the lints, both logs
// and a signature; tokens and gRPC are left out, because the key type does not change them. A handshake is mutual TLS
// 1.3 without resumption, and its time is that of both sides. Envoy's includes one HTTP request.
// Each ratio compares with P-256 in the same round, so that a change of the machine's load affects both alike.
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
	"text/tabwriter"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

var keyTypes = []ca.KeyType{ca.P256, ca.MLDSA65, ca.MLDSA87}

// A measure returns the cost of one of n operations.
type measure struct {
	name, unit string
	run        func(w *world, n int) float64
}

var measures = []measure{
	{"certificate, server", "us", (*world).serverTime},
	{"certificate, agent", "us", (*world).agentTime},
	{"leaf", "bytes", func(w *world, _ int) float64 { return float64(len(w.own.Leaf().Raw)) }},
	{"root", "bytes", func(w *world, _ int) float64 { return float64(len(w.own.Bundle.Roots()[0].Raw)) }},
	{"handshake, Go", "us", (*world).goTime},
	{"handshake, Go", "bytes", (*world).goBytes},
	{"handshake, Envoy", "us", (*world).envoyTime},
}

func main() {
	rounds := flag.Int("rounds", 9, "how often each key type is measured")
	n := flag.Int("n", 400, "operations in one measurement")
	flag.Parse()
	if *rounds < 1 || *n < 1 {
		fmt.Fprintln(os.Stderr, "keytypes: -rounds and -n must be positive")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir := parts.Must(os.MkdirTemp("", "keytypes"))
	defer os.RemoveAll(dir)
	envoy := filepath.Join(cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools"))), "envoy")
	var worlds []*world
	for _, kt := range keyTypes {
		w := newWorld(ctx, filepath.Join(dir, string(kt)), kt)
		defer w.close()
		defer w.startEnvoy(envoy).Stop()
		worlds = append(worlds, w)
	}
	out := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer out.Flush()
	fmt.Fprintf(out, "MEASURE\t%s\t%s\t%s\n", keyTypes[0], keyTypes[1], keyTypes[2])
	for _, m := range measures {
		samples := make([][]float64, len(worlds))
		for range *rounds {
			for i, w := range worlds {
				parts.Check(ctx.Err())
				samples[i] = append(samples[i], m.run(w, *n))
			}
		}
		fmt.Fprintf(out, "%s\t%.0f %s", m.name, statistics.Median(samples[0]), m.unit)
		for _, s := range samples[1:] {
			ratios := make([]float64, len(s))
			for round := range s {
				ratios[round] = s[round] / samples[0][round]
			}
			fmt.Fprintf(out, "\t%.0f %s, %.1f x (%.1f to %.1f)",
				statistics.Median(s), m.unit, statistics.Median(ratios), slices.Min(ratios), slices.Max(ratios))
		}
		fmt.Fprintln(out)
	}
}

// cpuTime returns the processor time that this process has used.
func cpuTime() time.Duration {
	var u syscall.Rusage
	parts.Check(syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// each returns how many microseconds of a clock one of n calls takes.
func each(clock func() time.Duration, n int, f func()) float64 {
	begun := clock()
	for range n {
		f()
	}
	return float64((clock() - begun).Microseconds()) / float64(n)
}
