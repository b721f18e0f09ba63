// Command commands measures how each command and each page of `chancery ui` grows with an installation: it prints their
// CPU time at two sizes, tenfold apart, and the ratio. A ratio near 1 is constant, 10 is linear, and 100 is quadratic.
//
// A real server has so many machines, registrations, SVIDs and simulated sidecar agents. It has a tenth as many
// policies, Services and workloads in files, and a hundredth as many revocations and join tokens. A root rotation waits
// for all agents.
//
// A figure is the least of several rounds. It adds the server's CPU time to that of the command or the console, and
// omits the start of a command, which is the time of `chancery version`. A page also has the elapsed time of its
// slowest request.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	maxRatio   = 12
	pageTarget = 300 * time.Millisecond
	// resolution is the least CPU time that a ratio divides by, because less is noise.
	resolution = 5 * time.Millisecond
)

var (
	size   = flag.Int("size", 10_000, "the larger size; at least 2000")
	rounds = flag.Int("rounds", 5, "runs of each command and page; at most 10")
	only   = flag.String("only", "", "a regular expression for the names of the rows")
)

// cost is that of one command or page at one size.
type cost struct {
	name           string
	client, server time.Duration // CPU time
	slowest        time.Duration // elapsed; 0 for a command
}

func (c cost) total() time.Duration { return c.client + c.server }

func main() {
	flag.Parse()
	if *size < 2000 || *rounds < 1 || *rounds > 10 {
		flag.Usage()
		os.Exit(2)
	}
	dir := parts.Must(os.MkdirTemp("", "commands"))
	defer os.RemoveAll(dir)
	binary := parts.Must(parts.Binary(context.Background(), dir))
	small := measureAll(filepath.Join(dir, "small"), binary, *size/10)
	large := measureAll(filepath.Join(dir, "large"), binary, *size)

	ms := func(d time.Duration) float64 { return d.Seconds() * 1e3 }
	fmt.Printf("CPU time in ms. The targets are a ratio of at most %d, and %v for a page's slowest request.\n", maxRatio,
		pageTarget)
	fmt.Printf("%8d %8d %8s %6s %8s\n", *size/10, *size, "(server)", "ratio", "slowest")
	for i, c := range large {
		ratio := float64(c.total()) / float64(max(small[i].total(), resolution))
		slowest := ""
		if c.slowest > 0 {
			slowest = fmt.Sprintf("%.0f", ms(c.slowest))
		}
		verdict := "met"
		if ratio > maxRatio || c.slowest >= pageTarget {
			verdict = "MISSED"
		}
		fmt.Printf("%8.1f %8.1f %8.1f %6.1f %8s  %-6s  %s\n", ms(small[i].total()), ms(c.total()), ms(c.server), ratio,
			slowest, verdict, c.name)
	}
}

// measureAll returns the cost of each command, and then of each page.
func measureAll(dir, binary string, n int) []cost {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	s, stop := start(ctx, dir, binary, n)
	defer stop()
	startup := time.Hour
	for range 10 {
		_, used, err := s.run(ctx, "version")
		parts.Check(err)
		startup = min(startup, used)
	}
	all := s.measure(ctx, withoutRotation, s.run)
	s.startRotation(ctx)
	all = append(all, s.measure(ctx, commands, s.run)...)
	for i := range all {
		all[i].client = max(all[i].client-startup, 0)
		all[i].slowest = 0
	}
	defer s.startConsole()()
	for _, c := range s.measure(ctx, pages, s.get) {
		c.name = "page " + c.name
		all = append(all, c)
	}
	return all
}

// measure returns the least cost of each work. do returns the answer and the client's CPU time.
func (s *installation) measure(
	ctx context.Context, all []work, do func(context.Context, string) (string, time.Duration, error),
) (costs []cost) {
	selected := regexp.MustCompile(*only)
	all = slices.DeleteFunc(slices.Clone(all), func(w work) bool { return !selected.MatchString(w.name) })
	samples := make([][]cost, len(all))
	for round := range *rounds {
		expand := strings.NewReplacer("{n}", fmt.Sprint(s.size), "{i}", fmt.Sprint(round), "{serial}", s.serial,
			"{registration}", s.registrations[round]).Replace
		for i, w := range all {
			before := s.settle()
			begun := time.Now()
			answer, used, err := do(ctx, expand(w.request))
			samples[i] = append(samples[i], cost{w.name, used, cpuTime(s.server.PID()) - before, time.Since(begun)})
			// A command with findings fails, but has answered.
			if !strings.Contains(answer, expand(w.want)) || (err != nil && w.want == "") {
				panic(fmt.Sprintf("%s lacks %q, or failed with %v:\n%.4000s", w.name, expand(w.want), err, answer))
			}
		}
	}
	for _, of := range samples {
		least := slices.MinFunc(of, func(a, b cost) int { return cmp.Compare(a.total(), b.total()) })
		for _, c := range of {
			least.slowest = max(least.slowest, c.slowest)
		}
		costs = append(costs, least)
	}
	return costs
}
