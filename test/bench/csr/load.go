package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	securityv1alpha1 "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// verifyEvery: one answer in so many has its whole chain verified; all have key and name compared. Verifying each
// would make the client dearer than the server. A prime, so that in time every request gets its turn.
const verifyEvery = 101

// load drives one server at a time and counts what fails, in warm-up too.
type load struct {
	requests   []request
	callers    int
	fresh      bool              // each call opens a connection
	api        *apiserver.Server // nil for none
	next       atomic.Uint64     // the next request, over all callers and slices
	failed     atomic.Uint64
	firstError atomic.Pointer[error]
}

// alternate warms the servers up, then gives them slices of the duration in the order A B C C B A.
func (l *load) alternate(ctx context.Context, duration time.Duration, all ...*target) error {
	slice := duration / time.Duration(rounds*len(all))
	for _, t := range all {
		if _, err := cmp.Or(t.load, l).slice(ctx, slice, t); err != nil {
			return err
		}
	}
	for i := range rounds * len(all) {
		t := all[i%len(all)]
		if i/len(all)%2 == 1 {
			t = all[len(all)-1-i%len(all)]
		}
		before, err := t.cpuTime()
		if err != nil {
			return err
		}
		ownBefore, apiBefore := l.othersCPU()
		result, err := cmp.Or(t.load, l).slice(ctx, slice, t)
		if err != nil {
			return err
		}
		after, err := t.cpuTime()
		if err != nil {
			return err
		}
		own, api := l.othersCPU()
		t.cpu = t.cpu + after - before
		t.loadCPU = t.loadCPU + own - ownBefore
		t.apiCPU = t.apiCPU + api - apiBefore
		t.elapsed += result.elapsed
		t.latencies = append(t.latencies, result.latencies...)
		t.rates = append(t.rates, float64(len(result.latencies))/result.elapsed.Seconds())
	}
	return nil
}

// othersCPU returns the CPU time of this process, and that of the API server with its etcd.
func (l *load) othersCPU() (own, api time.Duration) {
	if l.api != nil {
		api = parts.Must(parts.CPUTime(l.api.APIServer().PID())) + parts.Must(parts.CPUTime(l.api.Etcd().PID()))
	}
	return parts.Must(parts.CPUTime(os.Getpid())), api
}

// sliceResult holds the latencies of the calls that succeeded in one slice.
type sliceResult struct {
	elapsed   time.Duration
	latencies []time.Duration
}

// slice calls t for the duration and returns when the last call has been answered, so that none runs into the next
// server's slice.
func (l *load) slice(ctx context.Context, duration time.Duration, t *target) (sliceResult, error) {
	latencies := make([][]time.Duration, l.callers)
	start := time.Now()
	end := start.Add(duration)
	var callers sync.WaitGroup
	for i := range l.callers {
		conn := t.conns[i%len(t.conns)]
		callers.Go(func() {
			for now := time.Now(); now.Before(end) && ctx.Err() == nil; {
				err := l.call(ctx, t, conn)
				done := time.Now()
				if err != nil {
					l.fail(fmt.Errorf("calling %s: %w", t.name, err))
				} else {
					latencies[i] = append(latencies[i], done.Sub(now))
				}
				now = done
			}
		})
	}
	callers.Wait()
	if err := ctx.Err(); err != nil {
		return sliceResult{}, fmt.Errorf("measuring %s: %w", t.name, err)
	}
	result := sliceResult{elapsed: time.Since(start)}
	for _, part := range latencies {
		result.latencies = append(result.latencies, part...)
	}
	t.succeeded += len(result.latencies)
	for _, p := range t.processes() {
		if err := p.Ended(); err != nil {
			return sliceResult{}, fmt.Errorf("measuring %s: %w", t.name, err)
		}
	}
	if len(result.latencies) == 0 {
		return sliceResult{}, fmt.Errorf("measuring %s: no call succeeded", t.name)
	}
	return result, nil
}

func (l *load) fail(err error) {
	l.failed.Add(1)
	l.firstError.CompareAndSwap(nil, &err)
}

// err says how many calls failed, if any did, and how the first one failed.
func (l *load) err() error {
	first := l.firstError.Load()
	if first == nil {
		return nil
	}
	return fmt.Errorf("%d calls failed; the first: %w", l.failed.Load(), *first)
}

// call makes the next call and checks the answer.
func (l *load) call(ctx context.Context, t *target, conn *grpc.ClientConn) (err error) {
	n := l.next.Add(1)
	r := &l.requests[n%uint64(len(l.requests))]
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, r.metadata), 10*time.Second)
	defer cancel()
	if l.fresh {
		if conn, err = t.dial(); err != nil {
			return err
		}
		defer conn.Close()
	}
	if t.native {
		return r.callNative(ctx, conn)
	}
	answer, err := securityv1alpha1.NewIstioCertificateServiceClient(conn).CreateCertificate(ctx, r.message)
	if err != nil {
		return err
	}
	return r.check(answer.GetCertChain(), t.roots, n%verifyEvery == 0)
}

func (r *request) callNative(ctx context.Context, conn *grpc.ClientConn) error {
	answer, err := chanceryv1.NewIssuanceClient(conn).Issue(ctx, r.native)
	if err != nil {
		return err
	}
	results := answer.GetResults()
	want := r.batch
	if want == nil {
		want = []request{*r}
	}
	if len(results) != len(want) {
		return fmt.Errorf("checking answer: %d results for %d requests", len(results), len(want))
	}
	for i, result := range results {
		chain := result.GetCertificate().GetChain()
		if len(chain) == 0 {
			return fmt.Errorf("checking answer: no certificate in %v", result)
		}
		leaf, err := x509.ParseCertificate(chain[0])
		if err != nil {
			return fmt.Errorf("checking leaf: %w", err)
		}
		if err := want[i].checkLeaf(leaf); err != nil {
			return err
		}
	}
	return nil
}

func (r *request) checkLeaf(leaf *x509.Certificate) error {
	if !bytes.Equal(leaf.RawSubjectPublicKeyInfo, r.spki) {
		return errors.New("checking leaf: not the key of the request")
	}
	if len(leaf.URIs) != 1 || leaf.URIs[0].String() != r.id {
		return fmt.Errorf("checking leaf: URIs %v, want only %s", leaf.URIs, r.id)
	}
	return nil
}

// check holds the answer against the request: our key, our name, and, when asked, a chain up to the server's roots.
func (r *request) check(chain []string, roots *x509.CertPool, verify bool) error {
	if len(chain) < 2 {
		return fmt.Errorf("checking answer: %d certificates, want leaf, intermediates and roots", len(chain))
	}
	leaf, err := parsePEM(chain[0])
	if err != nil {
		return fmt.Errorf("checking leaf: %w", err)
	}
	if err := r.checkLeaf(leaf); err != nil || !verify {
		return err
	}
	intermediates := x509.NewCertPool()
	for _, text := range chain[1 : len(chain)-1] {
		intermediates.AppendCertsFromPEM([]byte(text))
	}
	_, err = leaf.Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		return fmt.Errorf("checking chain: %w", err)
	}
	return nil
}

func parsePEM(text string) (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("not PEM")
	}
	return x509.ParseCertificate(block.Bytes)
}
