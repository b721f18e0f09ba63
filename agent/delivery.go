package agent

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/durable"
)

// deliveryInterval is how often the agent checks its delivery, and repeats failed writes.
const deliveryInterval = 3 * time.Second

// deliveryWatch finds what keeps the agent's SVIDs from its workloads, or would without a server.
type deliveryWatch struct {
	files  durable.Prefixes
	agent  *assembly
	socket func() error
}

// ownFiles selects the files that the agent writes.
func (s *Settings) ownFiles() durable.Prefixes {
	all := durable.Prefixes{s.Consumers, s.Bundle, s.AddrFile}
	if s.Cache != nil {
		all = append(all, s.Cache.File, s.Cache.KeyFile)
	}
	if s.Node != nil {
		all = append(all, s.Node.StateDir+"/")
	}
	if s.Machine != nil {
		all = append(all, s.Machine.StateDir+"/")
	}
	return all
}

// run adds the failures to the agent's reports until ctx is canceled.
func (d deliveryWatch) run(ctx context.Context, p *programs) {
	var last *chanceryv1.WorkloadsState
	for range clock.Ticks(ctx, deliveryInterval) {
		workloads, all := d.agent.deliveries()
		add := func(kind, what string, err error) {
			if err != nil {
				all = append(all,
					&chanceryv1.ReportedProgram{Name: syncwire.TheAgent, Failure: kind, Why: what + err.Error()})
			}
		}
		add(syncwire.FailedDisk, "cannot store its state: ", d.files.Retry())
		add(syncwire.Unserved, "cannot serve new workloads: ", d.socket())
		p.mu.Lock()
		p.delivery = all
		if !proto.Equal(workloads, last) {
			p.table.SetProbed(p.probed) // which causes a report
		}
		last = workloads
		p.mu.Unlock()
	}
}
