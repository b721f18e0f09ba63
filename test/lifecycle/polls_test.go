package lifecycle

import (
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/test/internal/alarms"
	"github.com/chancery-project/chancery/test/internal/hosts"
	"github.com/chancery-project/chancery/test/process"
)

const pollPause = time.Second

// poller reads the status on each server in turn, while the steps run.
type poller struct {
	mu      sync.Mutex    // is held during a poll
	servers []*hosts.Host // that have power
	turn    int
}

func (p *poller) status() (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.servers) == 0 {
		return "", nil
	}
	p.turn++
	return p.servers[p.turn%len(p.servers)].Try("chancery" + alarms.Arguments)
}

// between runs an action while no poll does.
func (p *poller) between(action func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	action()
}

func (p *poller) add(h *hosts.Host) { p.between(func() { p.servers = append(p.servers, h) }) }

func (p *poller) remove(h *hosts.Host) {
	p.between(func() { p.servers = slices.DeleteFunc(p.servers, func(other *hosts.Host) bool { return other == h }) })
}

func (s *site) powerOffServer(h *hosts.Host) {
	s.poller.remove(h)
	h.PowerOff()
}

func (s *site) powerOnServer(h *hosts.Host) {
	h.PowerOn()
	s.poller.add(h)
}

// checkAlarms fails for a false alarm. The polls must also count the judges and the intruder, once those are deployed.
func (s *site) checkAlarms(step step) {
	deployed := len(s.judges) > 0
	if deployed && step.problem == "" {
		process.Eventually(s, statusLag, "the status counts every program", func() error {
			return s.alarms.Counts(len(s.judges) + 1)
		})
	}
	s.alarms.Report(s)
}
