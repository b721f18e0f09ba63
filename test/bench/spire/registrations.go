package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"golang.org/x/sync/errgroup"
)

// arrivals receives the time at which each expected SPIFFE ID first appears on a Workload API stream.
type arrivals map[string]chan time.Time

func (a arrivals) OnX509ContextUpdate(c *workloadapi.X509Context) {
	now := time.Now()
	for _, svid := range c.SVIDs {
		select {
		case a[svid.ID.String()] <- now:
		default:
		}
	}
}

// OnX509ContextWatchError does nothing: go-spiffe reconnects, and the delay shows in the results.
func (arrivals) OnX509ContextWatchError(error) {}

func (a arrivals) await(ctx context.Context, id string) (time.Time, error) {
	select {
	case at := <-a[id]:
		return at, nil
	case <-time.After(time.Minute):
		return time.Time{}, fmt.Errorf("no SVID for %s within a minute", id)
	case <-ctx.Done():
		return time.Time{}, ctx.Err()
	}
}

// timeRegistrations returns the sorted times until a connected workload has the SVID of a new registration. They are
// created at a fixed pace, which samples every phase of SPIRE's polling, and each is deleted once it has arrived.
func (s *system) timeRegistrations(ctx context.Context) []time.Duration {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ids := make([]string, *registrations)
	seen := arrivals{workload.String(): make(chan time.Time, 1)}
	for i := range ids {
		ids[i] = fmt.Sprint(idPrefix, "/app-", i)
		seen[ids[i]] = make(chan time.Time, 1)
	}
	client := s.connect(ctx)
	defer client.Close()
	go client.WatchX509Context(ctx, seen)
	if _, err := seen.await(ctx, workload.String()); err != nil {
		panic(fmt.Errorf("%s: %w", s.name, err))
	}
	times := make([]time.Duration, len(ids))
	g, running := errgroup.WithContext(ctx)
	for i := 0; i < len(ids) && running.Err() == nil; i++ {
		time.Sleep(*interval)
		g.Go(func() error {
			start, remove, err := s.register(ids[i])
			if err != nil {
				return err
			}
			at, err := seen.await(running, ids[i])
			if err != nil {
				return err
			}
			times[i] = max(0, at.Sub(start))
			return remove()
		})
	}
	if err := g.Wait(); err != nil {
		panic(fmt.Errorf("%s: %w", s.name, err))
	}
	slices.Sort(times)
	return times
}
