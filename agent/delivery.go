package agent

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/task"
)

// deliveryInterval is how often the agent checks its delivery, and repeats failed writes.
const deliveryInterval = 3 * time.Second

// ownFiles selects the files that the agent writes.
func ownFiles(c *Config) durable.Prefixes {
	all := durable.Prefixes{c.Consumers, c.Bundle, c.AddrFile}
	if c.Cache != nil {
		all = append(all, c.Cache.File, c.Cache.KeyFile)
	}
	if c.Node != nil {
		all = append(all, c.Node.StateDir+"/")
	}
	if c.Machine != nil {
		all = append(all, c.Machine.StateDir+"/")
	}
	return all
}

// checkDelivery periodically finds the agent's own failures, until ctx is canceled: workloads that lack their current
// SVID, a missing socket, and files that cannot be written, which the agent would need without a server. It stores them
// in programs.delivery for the next report.
func (a *assembly) checkDelivery(ctx context.Context) error {
	files := ownFiles(&a.settings.Config)
	var last *chanceryv1.WorkloadsState
	var lastWriters []string
	return task.Loop{Every: deliveryInterval, Delayed: true}.Run(ctx, task.Do(func() {
		workloads, all := a.deliveries()
		add := func(kind, what string, err error) {
			if err != nil {
				all = append(all,
					&chanceryv1.ReportedProgram{Name: syncwire.TheAgent, Failure: kind, Why: what + err.Error()})
			}
		}
		add(syncwire.FailedDisk, "cannot store its state: ", files.Retry())
		add(syncwire.Unserved, "cannot serve new workloads: ", a.socketReady())
		writers := a.writersThatNeedID()
		p := a.programs
		p.mu.Lock()
		defer p.mu.Unlock()
		p.delivery = all
		if !proto.Equal(workloads, last) || !slices.Equal(writers, lastWriters) {
			p.table.SetProbed(p.probed) // the value is unchanged, but the call triggers a report
		}
		last = workloads
		lastWriters = writers
	}))
}

// maxNamedWriters leaves room for the agent's other notices.
const maxNamedWriters = 5

// writersThatNeedID returns the notices about the writers that would write no files after a reboot.
func (a *assembly) writersThatNeedID() []string {
	all := a.server.Writers.NeedID()
	return collect.Map(all[:min(len(all), maxNamedWriters)], func(directory string) string {
		return syncwire.NoticeFallback + syncwire.NoticeUnpinned + directory
	})
}
