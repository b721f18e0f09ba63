package simulation

import (
	"cmp"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// poller is a program that reads its workload's files as rarely as ordinary renewals allow.
type poller struct {
	loaded *world.X509View
	at     time.Time
	failed bool // since the last step pollers-worked
}

// observePollers lets each poller and each other workload verify each other. It runs once a second.
func (s *sim) observePollers() {
	for _, w := range s.workloads {
		p := w.poller
		if p == nil || w.X509() == nil {
			continue
		}
		if time.Since(p.at) >= s.layout.TTL/3 {
			p.loaded = w.X509()
			p.at = time.Now()
		}
		for _, peer := range s.workloads {
			v := peer.X509()
			if v == nil || !peer.honest() || peer.federatedWith(w) || s.isWithdrawn(serialOf(v.Leaf())) {
				continue
			}
			if err := cmp.Or(p.loaded.Accepts(v.Chain), v.Accepts(p.loaded.Chain)); err != nil && !p.failed {
				s.say("    the poller of %s and %s do not accept each other: %v", w, peer, err)
				p.failed = true
			}
		}
	}
}

// pollersWorked reports whether there are pollers, and none has failed since this step last ran.
func (s *sim) pollersWorked([]string) bool {
	worked := s.layout.Pollers
	for _, w := range s.workloads {
		if w.poller != nil {
			worked = worked && !w.poller.failed
			w.poller.failed = false
		}
	}
	return worked
}
