// Command clients measures how long it takes until a thousand connected clients have acknowledged a change of a policy: from the object's
// change at the attacher, by the set of each workload, what is compiled of it, and the agents' filter service, to the last answer. It owns the
// clients, which are Envoy-like: each has a connection of its own, and a stream for each filter of HTTP, as an Envoy's listener opens them. It
// refuses to leave out a client that did not answer.
//
// Each client is of a workload of its own, so that nothing is compiled once for all. All is one process, and the clients share its
// processors; cpu is what both use for one change, which a busy machine does not make longer. The floor is a bare gRPC server that pushes the same bytes to as many streams and counts the answers.
//
//	policy clients server=chancery clients=N streams=N connected=Ns attached=Nms acknowledged=Nms slowest=Nms cpu=Nms bytes=N   (then the same for server=floor)
//	policy clients ratio time=N
//	policy clients target=1s met=true|false
//
//	go run ./test/bench/policy/clients
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
)

// changes are measured; the median counts. within is its target.
const (
	changes = 5
	within  = time.Second
	limit   = 30 // times the floor, which is about twice the highest usual ratio
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "clients:", err)
		os.Exit(1)
	}
}

// server is what clients connect to.
type server interface {
	// push makes a change, and returns when it is on its way, and a function that returns once all have acknowledged it.
	push(ctx context.Context, n int) (func(context.Context) error, error)
	// settled returns once all have what there is.
	settled(ctx context.Context) error
	stop()
}

func run(ctx context.Context, args []string, stdout io.Writer) error {
	flags := flag.NewFlagSet("clients", flag.ContinueOnError)
	clients := flags.Int("clients", 1000, "clients, each with a connection of its own and a stream for each filter")
	policies := flags.Int("policies", 20, "policies of each workload")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if err := files(*clients); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "chancery-bench-clients-") // a socket's path must be short
	if err != nil {
		return fmt.Errorf("making temporary directory: %w", err)
	}
	defer os.RemoveAll(dir)
	ours, err := startAgents(filepath.Join(dir, "agents"), *clients, *policies)
	if err != nil {
		return err
	}
	took, size, err := measure(ctx, stdout, "chancery", filepath.Join(dir, "agents"), *clients, ours)
	if err != nil {
		return err
	}
	bare, err := startFloor(filepath.Join(dir, "floor"), *clients, size)
	if err != nil {
		return err
	}
	floor, _, err := measure(ctx, stdout, "floor", filepath.Join(dir, "floor"), *clients, bare)
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "policy clients ratio time=%.2f\n", took.Seconds()/floor.Seconds())
	fmt.Fprintf(stdout, "policy clients target=%s met=%t\n", within, took < within)
	if took > limit*floor {
		return fmt.Errorf("a change took %s; the limit is %d x the floor of %s", took, limit, floor)
	}
	return nil
}

// files raises the limit of open files: each connection takes two here, as both ends are in this process, and one for its peer's pidfd.
func files(clients int) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("reading the limit of open files: %w", err)
	}
	limit.Cur = limit.Max
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("raising the limit of open files: %w", err)
	}
	if need := uint64(3*clients + 100); limit.Max < need {
		return fmt.Errorf("%d open files are allowed; %d clients need %d", limit.Max, clients, need)
	}
	return nil
}

// used is the time of processors that this process has used, which other processes do not make longer.
func used() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// measure connects the clients, makes the changes, and returns the median time and the bytes of an update.
func measure(ctx context.Context, stdout io.Writer, name, socket string, clients int, s server) (time.Duration, int, error) {
	defer s.stop()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	begun := time.Now()
	f, err := connect(ctx, socket, clients)
	if f != nil {
		defer f.close()
	}
	if err != nil {
		return 0, 0, err
	}
	if err := s.settled(ctx); err != nil {
		return 0, 0, err
	}
	connected := time.Since(begun)
	var attached, acknowledged []time.Duration
	busy := used()
	for n := range changes {
		begun := time.Now()
		wait, err := s.push(ctx, n)
		if err != nil {
			return 0, 0, err
		}
		attached = append(attached, time.Since(begun))
		if err := wait(ctx); err != nil {
			return 0, 0, errors.Join(err, f.err())
		}
		acknowledged = append(acknowledged, time.Since(begun))
	}
	busy = (used() - busy) / changes
	slices.Sort(acknowledged)
	took := statistics.Median(acknowledged)
	fmt.Fprintf(stdout, "policy clients server=%s clients=%d streams=%d connected=%.1fs attached=%dms acknowledged=%dms slowest=%dms cpu=%dms bytes=%d\n",
		name, clients, clients*len(filters), connected.Seconds(), statistics.Median(attached).Milliseconds(),
		took.Milliseconds(), acknowledged[changes-1].Milliseconds(), busy.Milliseconds(), f.bytes())
	return took, f.bytes(), f.err()
}
