package health

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
)

// This file exports the findings of a server or an agent as one gauge, by code and severity.
//
// A scrape asks for a check, so a process that nobody scrapes does no work. The check runs outside the scrape, one at a
// time and with pauses, because the endpoint is unauthenticated and a check may hang. A check that fails, hangs or has
// not run yet counts as the finding "unchecked".

const (
	// maxWait is how long a scrape waits for its check. Otherwise it gets the previous result.
	maxWait = 250 * time.Millisecond
	// The pause after a check is pauseFactor times its duration, within minPause and maxPause.
	pauseFactor, minPause, maxPause = 100, 5 * time.Second, time.Minute
	checkTimeout                    = time.Minute
	// maxAge is when a result no longer counts as checked. It allows for scrapes that are two minutes apart.
	maxAge = 5 * time.Minute
)

var findingsDesc = prometheus.NewDesc("chancery_findings",
	"Findings of this server or agent, by their code in docs/reference/findings.md. Only `unchecked` is present "+
		"while it is 0; it also counts a check that fails or hangs.", []string{"code", "severity"}, nil)

// series is the pair of labels of one time series.
type series struct {
	code     string
	severity Severity
}

var unchecked = series{"unchecked", Warning}

// FindingsFunc returns the current findings. It is never called concurrently.
type FindingsFunc func(context.Context) ([]Finding, error)

// Gauge is the collector of chancery_findings. It needs Run.
type Gauge struct {
	check  FindingsFunc
	logger *slog.Logger
	wake   chan struct{}
	done   notify.Signal // a check has ended

	mu      sync.Mutex     // guards the fields below
	counts  map[series]int // of the findings of the last successful check
	checked time.Time      // when that check began
	failed  bool           // a later check has failed
	next    time.Time      // no check begins earlier
}

// NewGauge returns a gauge that has checked nothing yet.
func NewGauge(check FindingsFunc, logger *slog.Logger) *Gauge {
	return &Gauge{check: check, logger: logger, wake: make(chan struct{}, 1), counts: map[series]int{}}
}

// Run runs the checks that scrapes ask for, until ctx is canceled. It does not wait for a check that hangs.
func (g *Gauge) Run(ctx context.Context) error {
	for clock.Await(ctx, g.wake) {
		if !g.due() {
			continue
		}
		done := g.done.Next()
		go g.update(ctx)
		clock.Await(ctx, done)
	}
	return nil
}

// due reports whether the pause after the last check is over.
func (g *Gauge) due() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !time.Now().Before(g.next)
}

// update runs one check and stores its result. After a failure it keeps the earlier findings, so that their alerts keep
// firing.
func (g *Gauge) update(ctx context.Context) {
	defer g.done.Notify()
	began := time.Now()
	all, err := g.checkSafely(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil && !g.failed && ctx.Err() == nil {
		g.logger.Warn("cannot check the findings for the metrics", "reason", err.Error())
	}
	g.failed = err != nil
	g.next = time.Now().Add(min(max(pauseFactor*time.Since(began), minPause), maxPause))
	if g.failed {
		return
	}
	g.counts = map[series]int{}
	g.checked = began
	for _, f := range all {
		g.counts[series{f.ID, f.Severity}]++
	}
}

// checkSafely turns a panic into an error, so that monitoring cannot stop issuance.
func (g *Gauge) checkSafely(ctx context.Context) (_ []Finding, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the check panicked: %v", p)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	return g.check(ctx)
}

// Describe implements prometheus.Collector.
func (g *Gauge) Describe(ch chan<- *prometheus.Desc) { ch <- findingsDesc }

// Collect asks Run for a check if one is due, waits up to maxWait for it, and exports the latest result. It implements
// prometheus.Collector.
func (g *Gauge) Collect(ch chan<- prometheus.Metric) {
	if done := g.done.Next(); g.due() {
		notify.Wake(g.wake)
		select {
		case <-done:
		case <-time.After(maxWait):
		}
	}
	for s, n := range g.current() {
		ch <- prometheus.MustNewConstMetric(findingsDesc, prometheus.GaugeValue, float64(n), s.code, string(s.severity))
	}
}

// current returns the counts to export. A result that has failed or is too old adds one to "unchecked".
func (g *Gauge) current() map[series]int {
	g.mu.Lock()
	defer g.mu.Unlock()
	counts := map[series]int{unchecked: 0}
	maps.Copy(counts, g.counts)
	if g.failed || time.Since(g.checked) > maxAge {
		counts[unchecked]++
	}
	return counts
}
