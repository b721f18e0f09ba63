package federation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// pollerFixture is a poller and one bundle endpoint per trust domain, on a fake clock.
type pollerFixture struct {
	t       *testing.T
	poller  *Poller
	domains []trust.Domain
	begun   time.Time

	mu     sync.Mutex
	polls  bool
	stored map[trust.Domain]*spiffebundle.Bundle
	asked  map[trust.Domain][]time.Duration // request times of each endpoint, relative to begun
	answer map[trust.Domain]http.HandlerFunc
	take   func(trust.Domain, bool) error // if set, can make storing a bundle fail
}

// newPollerFixture creates an endpoint for each trust domain, and a poller that is not running yet.
func newPollerFixture(t *testing.T, names ...string) *pollerFixture {
	w := &pollerFixture{t: t, begun: time.Now(), polls: true, stored: map[trust.Domain]*spiffebundle.Bundle{}, asked: map[trust.Domain][]time.Duration{}, answer: map[trust.Domain]http.HandlerFunc{}}
	var clients []*Client
	for _, name := range names {
		td := must(trust.ParseDomain(name))
		root := newCA(name)
		w.domains = append(w.domains, td)
		n := newNetwork(root.leaf(name), func(rw http.ResponseWriter, r *http.Request) {
			w.mu.Lock()
			w.asked[td] = append(w.asked[td], time.Since(w.begun).Truncate(time.Millisecond))
			h := w.answer[td]
			w.mu.Unlock()
			h(rw, r)
		})
		t.Cleanup(n.close)
		c := must(NewClient(ClientConfig{Relationship: Relationship{Domain: td, URL: "https://" + name + "/", Profile: ProfileWeb}, Roots: root.pool}))
		c.dial = n.dial
		clients = append(clients, c)
		w.serve(td, 1, 2*time.Minute)
	}
	w.poller = NewPoller(PollerConfig{Clients: clients, Logger: slog.New(slog.DiscardHandler), Replica: w, Store: w})
	return w
}

func (w *pollerFixture) IsLeader() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.polls
}

func (w *pollerFixture) RefreshHint(td trust.Domain) (time.Duration, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if b := w.stored[td]; b != nil {
		return b.RefreshHint, true
	}
	return 0, false
}

func (w *pollerFixture) Take(_ context.Context, r Relationship, b *spiffebundle.Bundle, polled bool) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.take != nil {
		if err := w.take(r.Domain, polled); err != nil {
			return false, err
		}
	}
	was := w.stored[r.Domain]
	w.stored[r.Domain] = b
	return was == nil || was.Sequence != b.Sequence, nil
}

// serve makes an endpoint serve a bundle with the given sequence number and refresh hint.
func (w *pollerFixture) serve(td trust.Domain, n uint64, hint time.Duration) {
	b := &spiffebundle.Bundle{Domain: td, Sequence: n, HasSequence: true, RefreshHint: hint}
	w.set(td, write(must(b.Marshal())))
}

func (w *pollerFixture) set(td trust.Domain, h http.HandlerFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answer[td] = h
}

// run runs the poller until script returns.
func (w *pollerFixture) run(script func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error)
	go func() { done <- w.poller.Run(ctx) }()
	script()
	cancel()
	if err := <-done; err != nil {
		w.t.Error(err)
	}
}

// times returns the times of an endpoint's requests.
func (w *pollerFixture) times(td trust.Domain) []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]time.Duration{}, w.asked[td]...)
}

// sequence returns the sequence number of the stored bundle, or 0 if there is none.
func (w *pollerFixture) sequence(td trust.Domain) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if b := w.stored[td]; b != nil {
		return b.Sequence
	}
	return 0
}

func (w *pollerFixture) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.stored)
}

// between checks that the intervals between an endpoint's requests, starting at index from, are between least and most.
func (w *pollerFixture) between(td trust.Domain, from int, least, most time.Duration) {
	w.t.Helper()
	at := w.times(td)
	if len(at) < from+3 {
		w.t.Errorf("%s was asked at %v only", td, at)
		return
	}
	for i := from + 1; i < len(at); i++ {
		if gap := at[i] - at[i-1]; gap < least || gap > most {
			w.t.Errorf("%s was asked at %v: %s apart, not between %s and %s", td, at, gap, least, most)
			return
		}
	}
}

func (w *pollerFixture) status(td trust.Domain) Status {
	for _, s := range w.poller.Status() {
		if s.Relationship.Domain == td {
			return s
		}
	}
	w.t.Fatalf("no status of %s", td)
	return Status{}
}

// TestPollsAtTheRefreshHint checks that the first fetch is immediate and that later ones follow the refresh hint,
// clamped and with jitter. Without a hint, the interval is five minutes.
func TestPollsAtTheRefreshHint(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	for _, c := range []struct{ hint, least, most time.Duration }{
		{2 * time.Minute, 108 * time.Second, 2 * time.Minute},
		{0, 270 * time.Second, 5 * time.Minute},
		{time.Second, 54 * time.Second, time.Minute},
		{365 * 24 * time.Hour, 54 * time.Minute, time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newPollerFixture(t, "b.example")
			td := w.domains[0]
			w.serve(td, 1, c.hint)
			w.run(func() { time.Sleep(10 * c.most) })
			if at := w.times(td); at[0] > time.Second {
				t.Errorf("first asked after %s", at[0])
			}
			w.between(td, 0, c.least, c.most)
			gaps := map[time.Duration]bool{}
			at := w.times(td)
			for i := 1; i < len(at); i++ {
				gaps[at[i]-at[i-1]] = true
			}
			if len(gaps) < 3 {
				t.Errorf("no jitter: %v", at)
			}
		})
	}
}

// TestFailureOfOne checks that a failing endpoint does not affect the others. It is retried at the normal interval, its
// last bundle is kept, and its status reports the failures.
func TestFailureOfOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPollerFixture(t, "b.example", "c.example", "d.example")
		b := w.domains[0]
		c := w.domains[1]
		d := w.domains[2]
		w.run(func() {
			time.Sleep(time.Second)
			w.set(b, http.NotFound)
			w.set(c, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }) // hangs
			for i := range 20 {
				w.serve(d, uint64(i+2), 2*time.Minute)
				time.Sleep(2 * time.Minute)
			}
			s := w.status(b)
			if !strings.Contains(s.Error, "HTTP status 404") || s.Failures < 10 || s.LastSuccess.Sub(w.begun) > time.Second || time.Since(s.LastTry) > 2*time.Minute || !s.Next.After(s.LastTry) {
				t.Errorf("%+v", s)
			}
			if s := w.status(c); !strings.Contains(s.Error, "timed out after 10s") || s.Failures < 10 {
				t.Errorf("%+v", s)
			}
			if s := w.status(d); s.Error != "" || s.Failures != 0 || time.Since(s.LastSuccess) > 2*time.Minute {
				t.Errorf("%+v", s)
			}
			w.serve(b, 9, 2*time.Minute)
			time.Sleep(2 * time.Minute)
			if s := w.status(b); s.Error != "" || s.Failures < 10 || time.Since(s.LastSuccess) > 2*time.Minute {
				t.Errorf("once it works again: %+v", s)
			}
		})
		w.between(b, 0, 108*time.Second, 2*time.Minute)
		w.between(c, 0, 108*time.Second, 2*time.Minute+FetchTimeout)
		if w.sequence(c) != 1 || w.sequence(b) != 9 || w.sequence(d) < 20 {
			t.Errorf("stored %d, %d, %d", w.sequence(b), w.sequence(c), w.sequence(d))
		}
	})
}

// TestNothingYet checks that an endpoint that has never returned a bundle is retried every minute, not at the default
// interval.
func TestNothingYet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPollerFixture(t, "b.example")
		w.set(w.domains[0], http.NotFound)
		w.run(func() { time.Sleep(10 * time.Minute) })
		w.between(w.domains[0], 0, 54*time.Second, time.Minute)
	})
}

// TestBundleThatIsNotTaken checks that a failure to store a bundle is reported and retried.
func TestBundleThatIsNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPollerFixture(t, "b.example")
		w.take = func(trust.Domain, bool) error { return errors.New("the disk is full") }
		w.run(func() { time.Sleep(10 * time.Minute) })
		if s := w.status(w.domains[0]); s.Error != "the disk is full" || !s.LastSuccess.IsZero() || s.Failures < 5 {
			t.Errorf("%+v", s)
		}
	})
}

// TestOnlyTheLeaderPolls checks that only the leader polls, that a new leader starts promptly, and that ErrElsewhere
// from the store neither counts as a failure nor speeds up polling.
func TestOnlyTheLeaderPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPollerFixture(t, "b.example")
		td := w.domains[0]
		set := func(polls bool) { w.mu.Lock(); w.polls = polls; w.mu.Unlock() }
		set(false)
		w.run(func() {
			time.Sleep(time.Hour)
			if at := w.times(td); len(at) != 0 || !w.status(td).Next.IsZero() {
				t.Errorf("asked at %v, next %v", at, w.status(td).Next)
			}
			set(true)
			time.Sleep(6 * time.Second)
			if at := w.times(td); len(at) != 1 || w.status(td).Next.IsZero() {
				t.Errorf("asked at %v once it drives", at)
			}
			set(false)
			time.Sleep(time.Hour)
			set(true)
			time.Sleep(16 * time.Second) // the first poll may wait longer, since a bundle is already stored
			if at := w.times(td); len(at) != 2 {
				t.Errorf("asked at %v once it drives again", at)
			}
			w.mu.Lock()
			w.take = func(_ trust.Domain, polled bool) error {
				if !polled {
					t.Error("a poll was stored as if somebody had asked")
				}
				return ErrElsewhere
			}
			w.mu.Unlock()
			time.Sleep(10 * time.Minute)
			n := len(w.times(td))
			s := w.status(td)
			if n < 6 || n > 9 || s.Error != "" || s.Failures != 0 {
				t.Errorf("asked %d times while another one stores; %+v", n, s)
			}
		})
	})
}

// TestPollerFetchesForAnUnknownAuthority checks that a peer certificate from an unknown authority triggers an early
// fetch on any replica, at most once a minute, with backoff while the bundle is unchanged.
func TestPollerFetchesForAnUnknownAuthority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPollerFixture(t, "b.example")
		td := w.domains[0]
		w.polls = false
		w.run(func() {
			w.poller.Unknown(must(trust.ParseDomain("stranger.example")))
			w.serve(td, 1, time.Hour)
			for range 10 {
				w.poller.Unknown(td)
			}
			time.Sleep(time.Second)
			if at := w.times(td); len(at) != 1 {
				t.Fatalf("asked at %v", at)
			}
			w.serve(td, 2, time.Hour)
			w.poller.Unknown(td) // within the minute
			time.Sleep(30 * time.Second)
			if at := w.times(td); len(at) != 1 {
				t.Errorf("asked at %v within a minute", at)
			}
			if next := w.status(td).Next; next.Sub(w.begun) < time.Minute {
				t.Errorf("next at %v", next)
			}
			time.Sleep(40 * time.Second)
			if at := w.times(td); len(at) != 2 || w.sequence(td) != 2 {
				t.Errorf("asked at %v", at)
			}
			for range 3600 { // a peer keeps presenting a forged certificate
				w.poller.Unknown(td)
				time.Sleep(time.Second)
			}
			n := len(w.times(td))
			if n < 5 || n > 9 {
				t.Errorf("asked %d times within an hour, at %v", n, w.times(td))
			}
			w.serve(td, 3, time.Hour)
			for w.sequence(td) != 3 {
				w.poller.Unknown(td)
				time.Sleep(time.Second)
			}
			w.serve(td, 4, time.Hour)
			time.Sleep(time.Minute)
			w.poller.Unknown(td)
			time.Sleep(time.Second)
			if w.sequence(td) != 4 {
				t.Error("once it brought something new, the next time is not a minute later")
			}
		})
	})
}

// TestRefresh checks that Refresh fetches one or all trust domains immediately on any replica, and reports failures in
// its error and in the status.
func TestRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := []string{}
		for i := range 20 {
			names = append(names, fmt.Sprintf("d%d.example", i))
		}
		w := newPollerFixture(t, names...)
		w.polls = false
		w.take = func(_ trust.Domain, polled bool) error {
			if polled {
				t.Error("what an admin asked for was stored as a poll")
			}
			return nil
		}
		w.run(func() {
			if err := w.poller.Refresh(t.Context(), w.domains[3]); err != nil || w.sequence(w.domains[3]) == 0 || w.count() != 1 {
				t.Errorf("%d, %v", w.count(), err)
			}
			if err := w.poller.Refresh(t.Context(), must(trust.ParseDomain("x.example"))); err == nil || !strings.Contains(err.Error(), "trust domain x.example: it is not listed") {
				t.Errorf("%v", err)
			}
			w.set(w.domains[5], http.NotFound)
			w.set(w.domains[6], func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
			err := w.poller.Refresh(t.Context(), trust.Domain{})
			if err == nil || !strings.Contains(err.Error(), "d5.example: ") || !strings.Contains(err.Error(), "d6.example: ") || strings.Contains(err.Error(), "d7.example") || w.count() != 18 {
				t.Errorf("%d stored, %v", w.count(), err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := w.poller.Refresh(ctx, w.domains[6]); err == nil || w.status(w.domains[6]).Failures != 1 {
				t.Errorf("who gives up waiting: %v, %+v", err, w.status(w.domains[6]))
			}
		})
	})
}

// TestManyAtATime checks that the healthy endpoints are still fetched when 50 others hang.
func TestManyAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := []string{}
		for i := range MaxRelationships {
			names = append(names, fmt.Sprintf("d%d.example", i))
		}
		w := newPollerFixture(t, names...)
		for _, td := range w.domains[:50] {
			w.set(td, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		}
		w.run(func() { time.Sleep(5 * time.Minute) })
		if w.count() != 50 {
			t.Errorf("%d are stored", w.count())
		}
	})
}
