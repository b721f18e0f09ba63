package dnsnames

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/test/wait"
)

func TestLostClusterDoesNotStopOtherPodsNames(t *testing.T) {
	gone, lose := context.WithCancel(t.Context())
	lose()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	start := func(file string, westDown context.Context) *Guard {
		west := mockCluster(t, westDown, westDown)
		west.Name = "west"
		g := open(t, &Config{Services: true},
			Env{HistoryFile: file, Clusters: []Cluster{mockCluster(t, t.Context(), t.Context()), west}})
		running.Go(func() { g.Run(t.Context()) })
		wait.Until(t, "east is read", func() bool { return g.clusters[0].current(time.Now()) == nil })
		return g
	}
	file := filepath.Join(t.TempDir(), "server-names")
	later := func() time.Time { return time.Now().Add(clusters.StartupWait) }
	if g := start(file, gone); g.available(later(), g.clusters[0]) == nil {
		t.Error("names are issued although west's reserved ones were never known")
	}
	first := start(file, t.Context())
	wait.Until(t, "west is read", func() bool { return first.available(time.Now(), nil) == nil })

	g := start(file, gone)
	if d := g.available(later(), g.clusters[0]); d != nil {
		t.Errorf("east's pods get no names after a restart without west: %v", d)
	}
	if g.clusters[1].owner("hook.example.org") == "" {
		t.Error("west's webhook is no longer reserved")
	}
	if g.available(later(), g.clusters[1]) == nil {
		t.Error("west's own pods get names")
	}
	expect(t, g, csr.ReasonNamesUnavailable, "db.example.org") // a registration belongs to no cluster
}
