package console

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/health"
)

// redialInterval is how soon the console looks again for replicas that it could not ask.
const redialInterval = 10 * time.Second

// surveyor gives up sooner than `chancery status` does, so that a page loads although one replica hangs.
var surveyor = status.Surveyor{Timeout: pageTimeout / 2}

// servers keeps the connections to the replicas between pages, because a remote connection is slow to open.
type servers struct {
	address string

	mu       sync.Mutex
	replicas *client.Replicas // nil if none is connected
	dialed   time.Time
}

// survey returns the report of `chancery status`. If the old connections fail or lack a replica, it dials again once.
func (s *servers) survey(ctx context.Context) *status.Report {
	report, current, err := s.ask(ctx)
	// Without any answer, the connections may have outlived their server.
	if !current && ((err != nil && s.reset(0)) || (err == nil && s.reset(redialInterval))) {
		report, _, err = s.ask(ctx)
	}
	if err == nil {
		return report
	}
	f, isFinding := status.FindingOf(err, s.address)
	if !isFinding {
		f = health.Found("server.down", health.Critical, "server", "cannot be queried: %v", err).
			WithRemedy("Check that the server is running, and that this machine and user may reach its admin address.")
	}
	return status.NewReport([]health.Finding{f})
}

// ask is one attempt of survey. current is set if new connections would give no better report.
func (s *servers) ask(ctx context.Context) (_ *status.Report, current bool, _ error) {
	all, fresh, err := s.get(ctx)
	if err != nil {
		return nil, true, err
	}
	report, err := surveyor.Ask(ctx, all)
	whole := err == nil && all.Failure == nil && len(report.Answers) == len(all.Reached) &&
		len(all.Missing())+len(unanswered(report)) == 0
	return report, fresh || whole, err
}

// get returns the connections, and whether this call opened them.
func (s *servers) get(ctx context.Context) (_ *client.Replicas, fresh bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fresh = s.replicas == nil; fresh {
		s.replicas, err = surveyor.Dial(ctx, s.address)
		s.dialed = time.Now()
	}
	return s.replicas, fresh, err
}

// reset makes the next get dial again, if the connections have at least this age. It reports whether they have.
func (s *servers) reset(age time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.dialed) < age {
		return false
	}
	if old := s.replicas; old != nil {
		time.AfterFunc(lookupTimeout, old.Close) // other pages may still use them
	}
	s.replicas = nil
	return true
}

func (s *servers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicas != nil {
		s.replicas.Close()
	}
	s.replicas = nil
}
