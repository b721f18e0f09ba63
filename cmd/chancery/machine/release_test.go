package machine

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/synchandler"
)

func TestTheListHasTheReleasesOfConnectedAgents(t *testing.T) {
	s := start(t, "")
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	connect := func(name, release string) {
		m := mustJoin(t, s.run("join-token create --name "+name+" --server "+s.addr))
		c := s.client(m, func(c *client.Config) {
			c.Metrics = client.NewMetrics(nil)
			c.Metrics.SetSelfReport(release, nil)
		})
		wg.Go(func() {
			_ = c.Sync(ctx, synchandler.Idle{})
		})
	}
	connect("new", "0.9.1")
	mustJoin(t, s.run("join-token create --name off --server "+s.addr))
	process.Eventually(t, process.Timeout, "the list has the releases", func() error {
		got := map[string]string{}
		for _, m := range s.machines() {
			got[m.Name] = m.Release
		}
		if fmt.Sprint(got) != "map[new:0.9.1 off:unknown]" {
			return fmt.Errorf("got %v", got)
		}
		return nil
	})
}
