package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// workload is the identity that this process has throughout.
var workload = spiffeid.RequireFromString(idPrefix + "/workload")

func (s *system) connect(ctx context.Context) *workloadapi.Client {
	return parts.Must(workloadapi.New(ctx, workloadapi.WithAddr("unix://"+s.socket())))
}

// awaitWorkload registers this process, and waits until it gets the SVIDs that will be measured.
func (s *system) awaitWorkload(ctx context.Context) {
	_, _, err := s.register(workload.String())
	parts.Check(err)
	if failed := s.agent.WaitFor(ctx, "the first SVID", func() bool {
		client := s.connect(ctx)
		defer client.Close()
		if _, err = client.FetchX509SVID(ctx); err == nil && *rounds > 0 {
			_, err = client.FetchJWTSVID(ctx, jwtsvid.Params{Subject: workload, Audience: "first"})
		}
		return err == nil
	}); failed != nil {
		panic(fmt.Errorf("%s: %w: %w", s.name, err, failed))
	}
}

// round is the result of fetching JWT-SVIDs for a while.
type round struct {
	rate float64
	cpu  [3]time.Duration // for each token: of the server, the agent and this process
}

// fetchJWTs runs one round. Any failure ends the benchmark, and each client verifies its last token.
func (s *system) fetchJWTs(ctx context.Context, distinct bool) (r round) {
	var connected []*workloadapi.Client
	for range *clients {
		client := s.connect(ctx)
		defer client.Close()
		connected = append(connected, client)
	}
	bundles := parts.Must(connected[0].FetchJWTBundles(ctx))
	var g errgroup.Group
	var count atomic.Int64
	prefix := rand.Text()
	before := s.cpuTimes()
	start := time.Now()
	for _, client := range connected {
		g.Go(func() error {
			for {
				audience := prefix
				n := count.Add(1)
				if distinct {
					audience += strconv.FormatInt(n, 10)
				}
				svid, err := client.FetchJWTSVID(ctx, jwtsvid.Params{Subject: workload, Audience: audience})
				if err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
				if time.Since(start) >= *duration {
					_, err = jwtsvid.ParseAndValidate(svid.Marshal(), bundles, []string{audience})
					return err
				}
			}
		})
	}
	parts.Check(g.Wait())
	r.rate = float64(count.Load()) / time.Since(start).Seconds()
	for i, after := range s.cpuTimes() {
		r.cpu[i] = ((after - before[i]) / time.Duration(count.Load())).Round(time.Microsecond)
	}
	return r
}

// cpuTimes returns the user and system time of the server, the agent and this process.
func (s *system) cpuTimes() (times [3]time.Duration) {
	const tick = 10 * time.Millisecond
	for i, pid := range []int{s.server.PID(), s.agent.PID(), os.Getpid()} {
		stat := string(parts.Must(os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))))
		for _, field := range strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])[11:13] {
			times[i] += time.Duration(parts.Must(strconv.Atoi(field))) * tick
		}
	}
	return times
}
