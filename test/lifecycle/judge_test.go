package lifecycle

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

func (s *site) link(from, to *program) *link { return &link{network: s.network, from: from, to: to} }

// startTraffic makes each judge call each other one until the test ends.
func (s *site) startTraffic() {
	for _, from := range s.judges {
		for _, to := range s.judges {
			if from != to {
				s.links = append(s.links, s.link(from, to))
			}
		}
	}
	s.resume(s.links)
	var calling sync.WaitGroup
	for i, l := range s.links {
		offset := callInterval * time.Duration(i) / time.Duration(len(s.links))
		calling.Go(func() { l.keepCalling(s.Context(), offset) })
	}
	s.Cleanup(func() {
		calling.Wait()
		requests := 0
		for _, l := range s.links {
			requests += l.requests
			s.lost += len(l.failures) // of a step that ended the test
		}
		s.Logf("lost %d of %d requests", s.lost, requests)
	})
}

func (s *site) resume(links []*link) {
	for _, l := range links {
		process.Eventually(s, process.Timeout, fmt.Sprint("the first call from ", l, " succeeds"), l.resume)
	}
}

// without suspends the calls from and to the programs that an action restarts.
func (s *site) without(restarts func(*program) bool, action func()) {
	var suspended []*link
	for _, l := range s.links {
		if restarts(l.from) || restarts(l.to) {
			l.call() // the held connection must have lasted until now
			l.suspend()
			suspended = append(suspended, l)
		}
	}
	action()
	s.resume(suspended)
}

// judge checks what must hold after each step. Only a status that stays wrong ends the test.
func (s *site) judge(step step) {
	s.checkStatus(step.problem)
	s.checkAlarms(step)
	s.reportLosses(step.name)
	if s.intruder == nil {
		return
	}
	// The intruder's refusals prove something only while its SVID works.
	if conn, err := s.link(s.intruder, s.intruder).open(); err != nil {
		s.Errorf("%s: the intruder cannot call itself: %v", step.name, err)
	} else {
		conn.Close()
	}
	for _, p := range s.judges {
		for _, l := range []*link{s.link(s.intruder, p), s.link(p, s.intruder)} {
			conn, err := l.dial()
			s.check(err)
			if err := request(conn); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				s.Errorf("%s: the forbidden request from %s was not refused: %v", step.name, l, err)
			}
			conn.Close()
		}
	}
}

// reportLosses fails for the requests that were lost, and the held connections that were closed, since the last call.
func (s *site) reportLosses(during string) {
	for _, l := range s.links {
		if failures := l.takeFailures(); len(failures) > 0 {
			s.lost += len(failures)
			s.Errorf("%s: %d requests from %s failed, the first %v", during, len(failures), l, failures[0])
		}
	}
}
