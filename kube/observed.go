package kube

import (
	"net/http"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

const (
	// maxRoundTrip is the slowest response from which a clock offset is taken. It bounds the error to 1.5 s.
	maxRoundTrip = 2 * time.Second
	// offsetLifetime is how long a measured offset counts. Watches reopen at least every 10 minutes.
	offsetLifetime = 15 * time.Minute
)

// These are global, so that no client or watch of the process can be left out of its metrics.
var (
	running sync.Map // of *Watch, as keys
	offsets sync.Map // of offset, by the API server's host and port
)

// Watched names a resource of an API server.
type Watched struct{ Server, Resource string }

// FailingWatches returns, for each resource that this process watches, how many of its watches fail or have not
// completed their first list.
func FailingWatches() map[Watched]int {
	out := map[Watched]int{}
	for key := range running.Range {
		w := key.(*Watch)
		name := Watched{w.Client.Get().URL().Host, w.Resource}
		n := out[name]
		if err := w.Err(); err != nil && !w.mayFail(err) {
			n++
		}
		out[name] = n
	}
	return out
}

// Optional marks a watch that may lack permission. That is then not counted by FailingWatches, and is not logged as a
// warning. It returns w.
func Optional(w *Watch) *Watch {
	w.optional = true
	return w
}

func (w *Watch) mayFail(err error) bool { return w.optional && apierrors.IsForbidden(err) }

// offset is how far this process's clock was ahead of an API server's, and when that was measured.
type offset struct {
	ahead    time.Duration
	measured time.Time
}

// ClockOffsets returns how far this process's clock is ahead of each API server that has responded recently.
func ClockOffsets() map[string]time.Duration {
	out := map[string]time.Duration{}
	for server, value := range offsets.Range {
		if o := value.(offset); time.Since(o.measured) < offsetLifetime {
			out[server.(string)] = o.ahead
		}
	}
	return out
}

// ServerTime returns the time by an API server's clock, if it has responded within maxAge.
func ServerTime(server string, maxAge time.Duration) (_ time.Time, known bool) {
	value, _ := offsets.Load(server)
	o, known := value.(offset)
	age := time.Since(o.measured) // by the monotonic clock, so that a jump of this host's clock has no effect
	return o.measured.Round(0).Add(age - o.ahead), known && age <= maxAge
}

// clockReader compares the Date header of responses with the local clock. It sends no requests of its own.
type clockReader struct{ next http.RoundTripper }

func (c clockReader) RoundTrip(req *http.Request) (*http.Response, error) {
	sent := time.Now()
	resp, err := c.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	took := time.Since(sent)
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil && took <= maxRoundTrip {
		// The header was written at some time during the round trip, and is truncated to seconds. Compare the middle of
		// the round trip with the middle of that second.
		offsets.Store(req.URL.Host, offset{sent.Add(took / 2).Sub(date.Add(time.Second / 2)), sent})
	}
	return resp, nil
}

// WrappedRoundTripper lets client-go reach the transport, to close its idle connections.
func (c clockReader) WrappedRoundTripper() http.RoundTripper { return c.next }
