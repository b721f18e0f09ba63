package console

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/status"
)

const (
	// probeInterval is the least time between two probes, each of which has the API server admit a pod in a dry run.
	probeInterval = 30 * time.Second
	// probeLasts is how long a result stands in for that of a probe which is still running.
	probeLasts = 2 * probeInterval
)

// injectionProbe shares the probes of the injection webhook among the pages. It is safe for concurrent use.
type injectionProbe struct {
	probe func(context.Context) error // as portforward.ProbeInjection

	mu      sync.Mutex
	running chan struct{} // closed when the probe ends; nil if none runs
	ended   time.Time     // of the last probe
	result  error
}

// refresh starts a probe if one is due.
func (p *injectionProbe) refresh(ctx context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running != nil || time.Since(p.ended) < probeInterval {
		return
	}
	done := make(chan struct{})
	p.running = done
	go func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeLasts)
		defer cancel()
		err := p.probe(ctx)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running = nil
		p.ended = time.Now()
		p.result = err
	}()
}

// last returns the running probe if the last result is too old, or else that result.
func (p *injectionProbe) last() (awaited <-chan struct{}, result error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running != nil && time.Since(p.ended) >= probeLasts {
		return p.running, nil
	}
	return nil, p.result
}

// addTo adds the result to a report. Without a recent one, it waits for the probe as long as for a replica.
func (p *injectionProbe) addTo(report *status.Report) {
	awaited, result := p.last()
	if awaited != nil {
		select {
		case <-awaited:
			_, result = p.last()
		case <-time.After(surveyor.Timeout):
			report.AddUnknown("whether the injection webhook works: its probe has not ended yet")
		}
	}
	report.AddInjection(result)
}
