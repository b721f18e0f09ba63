// Command downstream measures a parent CA with many downstream servers. It rotates the root with --now, replaces a
// stolen root, revokes an identity that has a certificate in every cluster, revokes one certificate in one cluster, and
// then repeats the replacement while proxies get all clusters' CRLs. All clusters share their JWT keys.
//
// It exits with code 1 if an agent rejects the SVID of the next cluster's agent.
// Once a deadline has left clusters behind, it counts those agents as rejected-after-deadline=N, and exits with code 1
// only if they do not catch up.
//
// Every server is a process of the real binary, with SQLite and both logs. The parent's files are on disk, and the
// others' in -dir. Each downstream server has one sidecar agent without its socket, and all agents share this process.
// The downstream servers run at low priority, because they share the parent's CPUs, which real ones do not. A run with
// few servers is the baseline.
//
// Output:
//
//	join servers=N seconds=N ...
//	rotation servers=N seconds=N ...                    until no agent trusts the old root
//	stolen-root servers=N seconds=N target=60 ...       likewise
//	revocation servers=N seconds=N target=10 ...        until every agent has every revoked certificate on a CRL
//	one-change servers=N seconds=N target=10 ...        likewise
//	stolen-root-with-crls servers=N seconds=N target=60 ...
//	memory parent rss=NMB private=NMB when=end          (then downstream, for the first of them)
//
// Each measurement continues with finished=Ns, until the parent has every cluster's confirmation, and with what was
// used until then: parent-cpu=Ns parent-peak=NMB downstream-cpu=Ns agents-cpu=Ns. The peak is anonymous resident
// memory, sampled ten times a second. The last two are sums.
//
//	go run ./test/bench/downstream               # builds cmd/chancery, or takes CHANCERY_BIN
//	go run ./test/bench/downstream -servers 10
//	go run ./test/bench/downstream -revocations-only -profile DIR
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
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	targetStolen, targetRevoked = 60 * time.Second, 10 * time.Second
	// deadline is the one that docs/clusters/downstream.md gives for a stolen key.
	deadline  = 20 * time.Second
	pollEvery = 100 * time.Millisecond
)

// config is what the flags say.
type config struct {
	servers, nice   int
	limit           time.Duration
	dir, profile    string
	revocationsOnly bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "downstream:", err)
		os.Exit(1)
	}
}

func parseFlags(args []string) (config, error) {
	var c config
	flags := flag.NewFlagSet("downstream", flag.ContinueOnError)
	flags.IntVar(&c.servers, "servers", 100, "downstream servers, each in a cluster of its own")
	flags.IntVar(&c.nice, "nice", 19, "how far their priority is lowered; with 0, they starve the parent and the agents")
	flags.DurationVar(&c.limit, "limit", 10*time.Minute, "for each measurement")
	flags.StringVar(&c.dir, "dir", "", "parent of the downstream servers' files (default: /dev/shm if there is one)")
	flags.StringVar(&c.profile, "profile", "", "directory for CPU profiles of the revocations")
	flags.BoolVar(&c.revocationsOnly, "revocations-only", false, "leave out the rotations")
	if err := flags.Parse(args); err != nil {
		return config{}, err
	}
	if c.servers < 2 {
		return config{}, errors.New("-servers must be 2 or more")
	}
	if info, err := os.Stat("/dev/shm"); c.dir == "" && err == nil && info.IsDir() {
		c.dir = "/dev/shm"
	}
	return c, nil
}

func run(ctx context.Context, args []string, stdout io.Writer) error {
	c, err := parseFlags(args)
	if err != nil {
		return err
	}
	disk := parts.Must(os.MkdirTemp("", "parent"))
	defer os.RemoveAll(disk)
	memory := parts.Must(os.MkdirTemp(c.dir, "downstream"))
	defer os.RemoveAll(memory)
	f := startParent(ctx, c, disk, stdout)
	defer f.stop()

	stolen := &chanceryv1.StartRotationRequest{Kind: "root", Reason: "compromised", Deadline: durationpb.New(deadline)}
	for _, m := range []func() error{
		func() error { return f.join(ctx, memory) },
		func() error {
			return f.rotate(ctx, "rotation", 0, &chanceryv1.StartRotationRequest{Kind: "root", Reason: "now"})
		},
		func() error { return f.rotate(ctx, "stolen-root", targetStolen, stolen) },
		func() error { return f.revoke(ctx) },
		func() error { return f.revokeInOneCluster(ctx) },
		func() error { return f.rotate(ctx, "stolen-root-with-crls", targetStolen, stolen) },
	} {
		if err := m(); err != nil {
			return err
		}
	}
	parts.Must(parts.ReadMemory(f.parent.PID())).Print(stdout, "parent", "end")
	parts.Must(parts.ReadMemory(f.clusters[0].PID())).Print(stdout, "downstream", "end")
	return nil
}
