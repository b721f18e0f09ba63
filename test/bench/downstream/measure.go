package main

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// join starts all clusters at once. In turn, each would cause an update in all earlier ones.
func (f *fleet) join(ctx context.Context, dir string) (err error) {
	f.pin, err = f.command(ctx, f.parent, "machine", "ca-pin")
	if err != nil {
		return err
	}
	return f.measure(ctx, "join", 0, func() error {
		var starts errgroup.Group
		f.clusters = make([]*cluster, f.servers)
		for i := range f.clusters {
			starts.Go(func() (err error) {
				f.clusters[i], err = f.startCluster(ctx, dir, clusterName(i))
				return err
			})
		}
		err := starts.Wait()
		f.clusters = slices.DeleteFunc(f.clusters, func(c *cluster) bool { return c == nil })
		return err
	}, func(*trust.Identity) bool { return true })
}

// rotate replaces the root.
func (f *fleet) rotate(
	ctx context.Context, name string, target time.Duration, q *chanceryv1.StartRotationRequest,
) error {
	if f.revocationsOnly {
		return nil
	}
	old := parts.Must(client.RootsFile(f.parent.roots())())[0]
	return f.measure(ctx, name, target, func() error {
		_, err := f.admin.StartRotation(ctx, q)
		return err
	}, func(id *trust.Identity) bool { return !slices.ContainsFunc(id.Bundle.All(), old.Equal) })
}

// revoke revokes an identity to which every cluster has issued a certificate, so every cluster's CRL changes.
func (f *fleet) revoke(ctx context.Context) error {
	w := f.workload("bench", "revoked")
	var leaves []*x509.Certificate
	for _, c := range f.clusters {
		chain, _, err := client.New(c.clientConfig(w)).Issue(ctx, parts.Must(ca.GenerateKey(ca.P256)))
		if err != nil {
			return fmt.Errorf("issuing a certificate in %s: %w", c.name, err)
		}
		leaves = append(leaves, chain[0])
	}
	defer f.startProfiles("revocation")()
	return f.measure(ctx, "revocation", targetRevoked, func() error {
		_, err := f.admin.Revoke(ctx, &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: w.ID}})
		return err
	}, func(id *trust.Identity) bool {
		crls := id.Bundle.CRLs()
		return !slices.ContainsFunc(leaves, func(leaf *x509.Certificate) bool { return crls.Check(leaf) == nil })
	})
}

// revokeInOneCluster revokes a certificate at the cluster that has issued it, so only that cluster's CRL changes.
func (f *fleet) revokeInOneCluster(ctx context.Context) error {
	c := f.clusters[0]
	chain, _, err := client.New(c.clientConfig(f.workload("bench", "lost"))).Issue(ctx, parts.Must(ca.GenerateKey(ca.P256)))
	if err != nil {
		return err
	}
	conn := c.dialAdmin()
	defer conn.Close()
	defer f.startProfiles("one-change")()
	return f.measure(ctx, "one-change", targetRevoked, func() error {
		serial := &chanceryv1.Predicate{Serial: hex.EncodeToString(chain[0].SerialNumber.Bytes())}
		_, err := chanceryv1.NewAdminClient(conn).Revoke(ctx, &chanceryv1.RevokeRequest{Predicate: serial})
		return err
	}, func(id *trust.Identity) bool { return id.Bundle.CRLs().Check(chain[0]) != nil })
}

// startProfiles profiles the agents, the parent and a fifth of the clusters. The result waits for the profiles.
func (f *fleet) startProfiles(name string) (wait func()) {
	if f.profile == "" {
		return func() {}
	}
	var all sync.WaitGroup
	fetch := func(s *server, of string) {
		all.Go(func() {
			data := parts.Must(process.HTTPGet(http.DefaultClient, "http://"+s.metrics+"/debug/pprof/profile?seconds=20"))
			parts.Check(os.WriteFile(filepath.Join(f.profile, name+"-"+of+".pprof"), data, 0o600))
		})
	}
	fetch(f.parent, "parent")
	for _, c := range f.clusters[:max(1, len(f.clusters)/5)] {
		fetch(c.server, c.name)
	}
	agents := parts.Must(os.Create(filepath.Join(f.profile, name+"-agents.pprof")))
	parts.Check(pprof.StartCPUProfile(agents))
	return func() {
		pprof.StopCPUProfile()
		parts.Check(agents.Close())
		all.Wait()
	}
}

// measure runs a command, waits until a condition holds for every agent and the parent has finished, and prints a line.
func (f *fleet) measure(
	ctx context.Context, name string, target time.Duration, command func() error, holds func(*trust.Identity) bool,
) error {
	ctx, cancel := context.WithTimeout(ctx, f.limit)
	defer cancel()
	f.rejected = map[string]bool{}
	began := time.Now()
	before := f.cpu()
	peak := f.watchPeak(ctx)
	err := command()
	if err == nil {
		err = f.await(ctx, pollEvery, func() error {
			for _, c := range f.clusters {
				if id, _ := c.agent.Current(); id == nil || !holds(id) {
					return fmt.Errorf("waiting for the agent of %s", c.name)
				}
			}
			return nil
		})
	}
	took := time.Since(began)
	if err == nil {
		err = f.await(ctx, 5*pollEvery, func() error { return errors.Join(f.finished(ctx), f.caughtUp()) })
	}
	if err != nil {
		status, _ := f.command(context.WithoutCancel(ctx), f.parent, "rotate", "status")
		return fmt.Errorf("%s: %w\n%s", name, err, status)
	}
	finished := time.Since(began)
	after := f.cpu()
	cancel()
	fmt.Fprintf(f.out, "%s servers=%d seconds=%.1f", name, f.servers, took.Seconds())
	if target > 0 {
		fmt.Fprintf(f.out, " target=%.0f", target.Seconds())
	}
	if len(f.rejected) > 0 {
		fmt.Fprintf(f.out, " rejected-after-deadline=%d", len(f.rejected))
	}
	fmt.Fprintf(f.out, " finished=%.1fs parent-cpu=%.1fs parent-peak=%.0fMB downstream-cpu=%.1fs agents-cpu=%.1fs\n",
		finished.Seconds(), (after.parent - before.parent).Seconds(), <-peak,
		(after.downstream - before.downstream).Seconds(), (after.agents - before.agents).Seconds())
	return nil
}

// await polls a condition, and meanwhile checks that the servers run and the agents accept each other.
func (f *fleet) await(ctx context.Context, every time.Duration, condition func() error) error {
	for {
		if err := errors.Join(f.parent.Ended(), f.checkClusters(ctx)); err != nil {
			return err
		}
		err := condition()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(every):
		}
	}
}

// checkClusters verifies each agent's SVID as a proxy in the cluster before it would. A rejection is an error, unless
// the deadline has left clusters behind. Those may lack the new root or a new issuer's CRL until they have caught up.
func (f *fleet) checkClusters(ctx context.Context) error {
	for i, c := range f.clusters {
		if err := c.Ended(); err != nil {
			return err
		}
		next := f.clusters[(i+1)%len(f.clusters)]
		peer, _ := next.agent.Current()
		own, _ := c.agent.Current()
		if own == nil || peer == nil || c.checked == [2]*trust.Identity{own, peer} {
			continue
		}
		now := time.Now()
		_, _, err := trust.Verify(peer.Chain, own.Bundle.Of, now)
		if crls := own.Bundle.CRLs(); err == nil && crls != nil {
			err = crls.Covers(peer.Chain[0], now)
		}
		c.checked = [2]*trust.Identity{own, peer}
		c.rejection = nil
		if err != nil {
			c.rejection = fmt.Errorf("the agent of %s rejects the SVID of %s: %w", c.name, next.name, err)
			if !f.leftClustersBehind(ctx) {
				return c.rejection
			}
			f.rejected[c.name] = true
		}
	}
	return nil
}

// leftClustersBehind reports whether the deadline has stopped the parent from waiting for its clusters.
func (f *fleet) leftClustersBehind(ctx context.Context) bool {
	status, _ := f.admin.GetRotation(ctx, new(chanceryv1.GetRotationRequest))
	return slices.ContainsFunc(status.GetRotation().GetOverrides(), func(o *chanceryv1.RotationOverride) bool {
		return o.Actor == document.ActorDeadline && o.Gate == phases.GateIssuers
	})
}

// caughtUp returns the rejections that still hold.
func (f *fleet) caughtUp() (err error) {
	for _, c := range f.clusters {
		err = errors.Join(err, c.rejection)
	}
	return err
}

// finished returns an error unless no rotation runs, and every cluster has confirmed the parent's state.
func (f *fleet) finished(ctx context.Context) error {
	status, err := f.admin.GetRotation(ctx, new(chanceryv1.GetRotationRequest))
	if err != nil {
		return err
	} else if r := status.GetRotation(); r != nil {
		return fmt.Errorf("the parent is in phase %s", r.GetPhase())
	}
	list, err := f.downstream.ListDownstream(ctx, new(adminv1.ListDownstreamRequest))
	if err != nil {
		return err
	} else if n := len(list.GetClusters()); n != f.servers {
		return fmt.Errorf("the parent lists %d clusters", n)
	}
	for _, c := range list.GetClusters() {
		if !c.GetCurrent() || c.GetPhase() != "" {
			return fmt.Errorf("the parent is waiting for %v", c)
		}
	}
	return nil
}

// usage is processor time.
type usage struct{ parent, downstream, agents time.Duration }

func (f *fleet) cpu() usage {
	u := usage{parent: parts.Must(parts.CPUTime(f.parent.PID())), agents: parts.Must(parts.CPUTime(os.Getpid()))}
	for _, c := range f.clusters {
		u.downstream += parts.Must(parts.CPUTime(c.PID()))
	}
	return u
}

// watchPeak samples the parent's anonymous memory until ctx is canceled, and then sends the largest value.
func (f *fleet) watchPeak(ctx context.Context) <-chan float64 {
	out := make(chan float64, 1)
	go func() {
		var peak float64
		for ; ctx.Err() == nil; time.Sleep(pollEvery) {
			m, _ := parts.ReadMemory(f.parent.PID()) // await reports a parent that has exited
			peak = max(peak, m.Private)
		}
		out <- peak
	}()
	return out
}
