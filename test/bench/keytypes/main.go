// Command keytypes measures what a signature, a certificate, a handshake and a JWT-SVID cost with each choice of key
// types, beside P-256.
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
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// A choice has the key types of a chain.
type choice struct{ root, issuer, leaf ca.KeyType }

var choices = []choice{
	{ca.P256, ca.P256, ca.P256}, {ca.P384, ca.P256, ca.P256}, {ca.P384, ca.P384, ca.P256}, {ca.P384, ca.P384, ca.P384},
	{ca.RSA, ca.RSA, ca.P256}, {ca.MLDSA65, ca.MLDSA65, ca.MLDSA65}, {ca.MLDSA87, ca.MLDSA87, ca.MLDSA87},
}

func (c choice) String() string { return fmt.Sprintf("%s/%s/%s", c.root, c.issuer, c.leaf) }

// postQuantum returns the type of the leaves if it is an ML-DSA type, and otherwise "".
func (c choice) postQuantum() ca.KeyType {
	if c.leaf.PostQuantum() {
		return c.leaf
	}
	return ""
}

// A measure returns the cost of one of n operations.
type measure[T fmt.Stringer] struct {
	name, unit string
	run        func(subject T, n int) float64
}

var measures = []measure[*trial]{
	{"signature", "us", (*trial).signatureTime},
	{"certificate, server", "us", (*trial).serverTime},
	{"certificate, agent", "us", (*trial).agentTime},
	{"leaf", "bytes", func(t *trial, _ int) float64 { return float64(len(t.own.Leaf().Raw)) }},
	{"root", "bytes", func(t *trial, _ int) float64 { return float64(len(t.own.Bundle.Roots()[0].Raw)) }},
	{"handshake, Go", "us", (*trial).goTime},
	{"handshake, Go", "bytes", (*trial).goBytes},
	{"handshake, Envoy", "us", (*trial).envoyTime},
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
	var trials []*trial
	for i, c := range choices {
		t := newTrial(ctx, filepath.Join(dir, fmt.Sprint(i)), c)
		defer t.close()
		defer t.startEnvoy(envoy).Stop()
		trials = append(trials, t)
	}
	tokenKeys := []*tokenKey{
		newTokenKey(jose.ES256, ca.P256), newTokenKey(jose.ES384, ca.P384), newTokenKey(jose.RS256, ca.RSA),
	}
	out := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer out.Flush()
	fmt.Fprintln(out, "MEASURE\tROOT/ISSUER/LEAF\tCOST\tRATIO")
	for _, m := range measures {
		m.compare(ctx, out, trials, *rounds, *n)
	}
	for _, m := range tokenMeasures {
		m.compare(ctx, out, tokenKeys, *rounds, *n)
	}
}

// compare prints the cost of each subject, and its ratio to that of the first.
func (m measure[T]) compare(ctx context.Context, out io.Writer, subjects []T, rounds, n int) {
	samples := make([][]float64, len(subjects))
	for range rounds {
		for i, subject := range subjects {
			parts.Check(ctx.Err())
			samples[i] = append(samples[i], m.run(subject, n))
		}
	}
	for i, s := range samples {
		ratios := make([]float64, len(s))
		for round := range s {
			ratios[round] = s[round] / samples[0][round]
		}
		fmt.Fprintf(out, "%s\t%s\t%.0f %s\t%.1f x (%.1f to %.1f)\n", m.name, subjects[i],
			statistics.Median(s), m.unit, statistics.Median(ratios), slices.Min(ratios), slices.Max(ratios))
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
