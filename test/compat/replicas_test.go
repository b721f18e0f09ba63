package compat

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const scopes = "scopes: [{name: pay, idPaths: [/ns/pay]}, {name: shop, idPaths: [/shop], groups: [shop]}]"

// The replicas of a shared store read each other's addresses, config digests and facts.
func TestReplicasOfBothVersionsCompareTheirRecords(t *testing.T) {
	t.Parallel()
	old, now := newSite(t)
	shared := postgresStore(t)
	now.listen = process.FreeAddr(t)
	old.configureServer("server", "replica: a, "+shared, scopes)
	now.configureServer("b/server", "replica: b, "+shared, scopes)
	now.replace("b/server.yaml", "name: pay", "name: pay, mint: true")
	old.run("authority init" + c)
	released := old.startServer()
	current := now.start("server", "b/server", "/readyz")
	sides := map[string]site{c: old, " -c b/server.yaml": now}
	awaitDifference := func(want bool) {
		for config, s := range sides {
			s.eventually("the replicas compare their configs", func() (string, error) {
				out, err := s.report("status" + config) // during a rollout, a difference has no finding's ID yet
				names := func(replica string) bool { return strings.Contains(out, "scopes at replica "+replica) }
				return fmt.Sprint(names("a"), names("b")), err
			}, fmt.Sprint(want, want))
		}
	}
	awaitDifference(true)
	now.replace("b/server.yaml", ", mint: true", "")
	check(t, syscall.Kill(current.PID(), syscall.SIGHUP))
	awaitDifference(false)
	now.replace("b/server.yaml", "scopes:", fmt.Sprintf("brokers: [%q], scopes:", workloadID))
	now.run("config reload -c b/server.yaml")
	for config, s := range sides {
		s.eventually("the replicas compare their rules", func() (string, error) {
			return s.report("status" + config)
		}, "brokers at replica a", "brokers at replica b")
	}
	if process.Full() { // a replica publishes its last backup only every ten seconds
		shareBackup(old, now)
	}

	// Each replica finds the other's certificate only by asking it.
	serials := []string{old.issue(1, time.Hour), now.issue(1, time.Hour)}
	for config, s := range sides {
		for _, serial := range serials {
			s.await("log search "+serial+config, workloadID)
		}
	}
	now.stop(current, released)
}

// shareBackup checks that a backup at the release's replica counts at the current replica b.
func shareBackup(old, now site) {
	awaitStopped := func(want bool) {
		now.eventually("whether backups have stopped", func() (string, error) {
			out, err := now.report("status -o json -c b/server.yaml")
			return fmt.Sprint(strings.Contains(out, "backup.stopped")), err
		}, fmt.Sprint(want))
	}
	now.write("b/last-backup", "")
	longAgo := time.Now().AddDate(0, -1, 0)
	check(now.T, os.Chtimes(now.Path("b/last-backup"), longAgo, longAgo))
	awaitStopped(true)
	old.run("backup -o export" + c)
	awaitStopped(false)
}
