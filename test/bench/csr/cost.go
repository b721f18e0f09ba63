package main

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	// podsPerNode is the size of a node agent's batch.
	podsPerNode = 30
	// costRound is the interval at which a server compresses its issuance log, so each round pays for that once.
	costRound = 10 * time.Second
	// costSlice is short, so that a slow spell of the machine hits all servers and the baseline.
	costSlice = 400 * time.Millisecond
	// costConfig continues parts.ServerConfig.
	costConfig = "  kubeconfig: %s\n  nodeAgents: [default/agent]\nissuanceLog: log\n"
)

// cost is one kind of load on a server of its own, so that its background work on the logs is counted for that load.
type cost struct {
	name   string
	goal   float64
	load   *load
	server *target
	each   []time.Duration // CPU time for a certificate, by round
	issued int             // in all slices
}

// runCost compares a server's CPU time for a certificate with that of verifying a CSR and signing.
func runCost(ctx context.Context, w io.Writer, c config, dir string) error {
	keys := filepath.Join(dir, jwksFile)
	kubeconfig := filepath.Join(dir, "kubeconfig")
	cluster := &staticCluster{tokens: parts.Must(parts.NewTokens(keys))}
	pods := make([]parts.Workload, max(c.tokens, podsPerNode))
	for i := range pods {
		pods[i] = cluster.add(fmt.Sprintf("app-%d-5d9c7b6f4-x2x7k", i), fmt.Sprint("app-", i), i/podsPerNode)
	}
	single := parts.Must(newRequests(pods, c.csrs))
	batches := newBatches(pods, func(n int) parts.Workload { return cluster.add(fmt.Sprint("agent-", n), "agent", n) })
	defer cluster.serve(kubeconfig)()
	text := fmt.Appendf(nil, parts.ServerConfig+costConfig, "sqlite: state.db", keys, kubeconfig)
	binaries := append([]string{parts.Must(parts.Binary(ctx, dir))}, c.others...)
	var all []*cost
	for _, x := range []cost{
		{name: "kept", goal: 2, load: &load{requests: single, callers: c.callers}},
		{name: "batch", goal: 1.5, load: &load{requests: batches, callers: len(batches)}},
	} {
		for i, binary := range binaries {
			own := parts.Must(os.MkdirTemp(dir, x.name))
			path := filepath.Join(own, "server.yaml")
			parts.Check(os.WriteFile(path, text, 0o600))
			parts.Check(parts.MakeAuthority(ctx, binary, path))
			x.server = parts.Must(runServer(ctx, binary, own, path, c.conns))
			defer x.server.stop()
			x.server.native = x.name == "batch"
			if i > 0 {
				x.server.name = binary
			}
			all = append(all, new(x))
		}
	}
	unix.Sync() // so that the servers' syncs do not wait for earlier writes
	work := newCryptography(single)
	var floor []time.Duration
	for elapsed := -costRound; elapsed < c.duration; elapsed += costRound { // the first round warms up
		spent, err := measureRound(ctx, all, work)
		if err != nil {
			return err
		}
		floor = append(floor, spent)
	}
	fmt.Fprintf(w, "cost cryptography=%dus\n", statistics.Median(floor[1:]).Microseconds())
	for _, x := range all {
		x.report(w, floor[1:], x.each[1:])
	}
	for i := 0; c.profile != "" && i < len(all); i += len(binaries) {
		all[i].load.profile(ctx, all[i].server, filepath.Join(c.profile, all[i].name+".pprof"))
	}
	return nil
}

func (x *cost) report(w io.Writer, floor, each []time.Duration) {
	ratios := make([]float64, len(each))
	for i := range ratios {
		ratios[i] = float64(each[i]) / float64(floor[i])
	}
	fmt.Fprintf(w, "cost load=%s server=%s rate=%.0f/s certificate=%dus ratio=%.2f min=%.2f max=%.2f target=%.1f\n",
		x.name, x.server.name, float64(x.issued)/x.server.elapsed.Seconds(), statistics.Median(each).Microseconds(),
		statistics.Median(ratios), slices.Min(ratios), slices.Max(ratios), x.goal)
}

// measureRound gives the servers slices in the order A B B A, each after a shorter one of the cryptography, whose time
// it returns. A server's CPU time is that of the whole round, including the slices of others.
func measureRound(ctx context.Context, all []*cost, work *cryptography) (time.Duration, error) {
	var sum, samples time.Duration
	issued := map[*cost]int{}
	order := slices.Clone(all)
	for end := time.Now().Add(costRound); time.Now().Before(end); slices.Reverse(order) {
		for _, x := range order {
			sum += work.measure(costSlice / 4)
			samples++
			result, err := x.load.slice(ctx, costSlice, x.server)
			if err := errors.Join(err, x.load.err()); err != nil {
				return 0, err
			}
			n := len(result.latencies) * x.load.requests[0].certificates()
			issued[x] += n
			x.issued += n
			x.server.elapsed += result.elapsed
		}
	}
	for _, x := range all {
		used := parts.Must(x.server.cpuTime())
		x.each = append(x.each, (used-x.server.cpu)/time.Duration(issued[x]))
		x.server.cpu = used
	}
	return sum / samples, nil
}

// cryptography is the work that no CA can avoid. It parses and encodes nothing.
type cryptography struct {
	csrs []*x509.CertificateRequest
	key  *ecdsa.PrivateKey
}

func newCryptography(requests []request) *cryptography {
	c := &cryptography{key: parts.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))}
	for _, r := range requests {
		c.csrs = append(c.csrs, parts.Must(x509.ParseCertificateRequest(r.native.GetRequests()[0].GetCsr())))
	}
	return c
}

// measure returns the CPU time for one CSR's verification and one signature. It keeps all cores busy, as the load does.
func (c *cryptography) measure(duration time.Duration) time.Duration {
	var count atomic.Int64
	var workers sync.WaitGroup
	message := make([]byte, 450) // the size of an SVID's signed part
	before := ownCPU()
	end := time.Now().Add(duration)
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for more := true; more; more = time.Now().Before(end) {
				parts.Check(c.csrs[int(count.Add(1))%len(c.csrs)].CheckSignature())
				parts.Must(crypto.SignMessage(c.key, rand.Reader, message, crypto.SHA256))
			}
		})
	}
	workers.Wait()
	return (ownCPU() - before) / time.Duration(count.Load())
}

func ownCPU() time.Duration {
	var usage unix.Rusage
	parts.Check(unix.Getrusage(unix.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// newBatches adds an agent's pod on each full node, and returns the calls in which they renew their pods' SVIDs.
func newBatches(pods []parts.Workload, addAgent func(node int) parts.Workload) (batches []request) {
	for ; len(pods) >= podsPerNode; pods = pods[podsPerNode:] {
		agent := addAgent(len(batches))
		b := request{
			metadata: metadata.Pairs("authorization", "Bearer "+agent.Token, "clusterid", parts.ClusterName),
			native:   &chanceryv1.IssueRequest{Agent: []byte(rand.Text())[:evidence.AgentID]},
			batch:    parts.Must(newRequests(pods[:podsPerNode], podsPerNode)),
		}
		for i, one := range b.batch {
			b.native.Requests = append(b.native.Requests, &chanceryv1.CertificateRequest{
				Csr: one.native.GetRequests()[0].GetCsr(), SpiffeId: one.id, PodUid: pods[i].PodUID,
				ReplacesUntil: timestamppb.New(time.Now().Add(30 * time.Minute)),
			})
		}
		batches = append(batches, b)
	}
	return batches
}
