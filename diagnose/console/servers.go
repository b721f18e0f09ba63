package console

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/client"
)

// redialInterval is how soon the console looks again for replicas that it could not ask.
const redialInterval = 10 * time.Second

// servers keeps the connections to the replicas between pages, because a remote connection is slow to open.
type servers struct {
	address string

	mu     sync.Mutex
	conns  []*client.Conn
	err    error // names the replicas that are not in conns
	dialed time.Time
}

// survey asks every replica for its status, and starts to ask for its agents in the background. With byNode, the agents
// are grouped by node. If the old connections fail, it dials again once. Call judge before using the agents or the
// problems.
func (s *servers) survey(ctx context.Context, byNode bool) *Survey {
	survey, justDialed := s.ask(ctx, byNode)
	if justDialed {
		return survey
	}
	noneAnswered := len(survey.Replicas) == 0 // the connections may have outlived their server
	incomplete := len(survey.failures)+len(survey.Unasked) > 0
	if (noneAnswered && s.reset(0)) || (incomplete && s.reset(redialInterval)) {
		survey, _ = s.ask(ctx, byNode)
	}
	return survey
}

// ask is one attempt of survey. fresh reports whether the connections were dialed for this attempt.
func (s *servers) ask(ctx context.Context, byNode bool) (survey *Survey, fresh bool) {
	survey = &Survey{Address: s.address}
	dialing, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	conns, fresh, err := s.get(dialing)
	if err != nil {
		survey.failures = append(survey.failures, err)
	}
	replicas, errs := client.Each(conns, func(c *client.Conn) (*replica, error) {
		return fetchReplica(ctx, c, byNode)
	})
	for i, r := range replicas {
		if errs[i] != nil {
			survey.failures = append(survey.failures, client.Explain(s.address, errs[i]))
			continue
		}
		survey.add(r)
	}
	if state := survey.State(); state != nil {
		for _, r := range state.Store.Replicas {
			if r.DeclaredDead == nil && survey.Replica(r.Name) == nil {
				survey.Unasked = append(survey.Unasked, r.Name)
			}
		}
	}
	return survey, fresh
}

// get returns the connections, and whether this call opened them.
func (s *servers) get(ctx context.Context) (conns []*client.Conn, fresh bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fresh = len(s.conns) == 0; fresh {
		s.conns, s.err = client.DialAll(ctx, s.address)
		s.dialed = time.Now()
	}
	return s.conns, fresh, s.err
}

// reset makes the next get dial again, if the connections have at least this age. It reports whether they have.
func (s *servers) reset(age time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.dialed) < age {
		return false
	}
	old := s.conns
	s.conns = nil
	time.AfterFunc(pageTimeout, func() { closeAll(old) }) // other pages may still use them
	return true
}

func (s *servers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	closeAll(s.conns)
	s.conns = nil
}

func closeAll(conns []*client.Conn) {
	for _, c := range conns {
		c.Close()
	}
}
