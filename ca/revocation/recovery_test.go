package revocation

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// recoverOn recovers from a theft, and starts only one replica again, as a server does.
func (f *fleet) recoverOn(name string, logID uint32) *replica {
	ctx := f.t.Context()
	keyFile := filepath.Join(f.ca.Dir, "state.key")
	dir := f.replicas[name].parts.IssuanceDir
	for _, r := range f.replicas {
		r.end()
	}
	data, version, err := f.shop.Load(ctx)
	stolen := must(document.Decode(must(data, err), version, f.ca.Sealer))
	theft := backup.Theft{
		Domain: td, By: document.Import{Time: time.Now(), Actor: "test"},
		StolenKeys: string(must(os.ReadFile(keyFile))), SealingKey: keys.NewSealingKey(),
	}
	next, _, err := backup.Recover(stolen, version, theft)
	must(0, err)
	must(0, os.WriteFile(keyFile, []byte(theft.SealingKey), 0o600))
	former := f.ca.Sealer
	f.ca.Sealer = must(keys.LoadSealer(keyFile))
	must(0, f.shop.Replace(ctx, version, next.Version, must(next.Encode(f.ca.Sealer))))
	must(0, os.Rename(dir, dir+".before-"+time.Now().Format("150405")))
	f.ca.LogIDs[name] = logID
	r := f.open(name)
	must(0, r.statusRecords.KeepRevoked(ctx, former, next))
	return r
}

// Replica b is stolen with its log. The old issuer stays trusted until its root is replaced.
func TestRevocationsHoldThroughoutARecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "a", "b")
		a := f.replicas["a"]
		b := f.replicas["b"]
		a1 := a.issue(web, "n1")
		b1 := b.issue(web, "n1")
		b2 := b.issue(db, "n2")
		later := a.issue(db, "n3")
		f.run()
		f.settled("start")
		must(a.revoke(document.Predicate{SPIFFEID: web}))
		must(a.revoke(document.Predicate{Cluster: "east", Node: "n2"}))
		f.settled("before the theft", a1, b1, b2)

		a = f.recoverOn("a", 30_000_001)
		must(0, a.manager.Refresh(t.Context()))
		if first, _ := a.listed(); len(first) != 3 {
			t.Errorf("the first CRLs after the recovery list %q", first)
		}
		a.run()
		f.settled("after the recovery", a1, b1, b2)
		if missing := strings.Join(a.manager.State().MissingLogs, "; "); !strings.Contains(missing, "of replica b") {
			t.Errorf("the stolen log counts as searched: %q", missing)
		}
		must(a.revoke(document.Predicate{Cluster: "east", Node: "n3"}))
		f.settled("a revocation during the recovery", a1, b1, b2, later)

		time.Sleep(time.Minute)
		f.recoverOn("a", 30_000_002).run()
		f.settled("after a second recovery", a1, b1, b2, later)
	})
}

// A restore into an empty store leaves a forgotten replica without a status record. None will come, so a server that
// starts with other entries than the last CRLs have must not wait for one.
func TestAServerDoesNotWaitForTheRecordOfAForgottenReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "a", "gone")
		f.replicas["gone"].end()
		a := f.replicas["a"]
		a.authority.Refresh(t.Context())
		must(0, a.authority.Forget(t.Context(), "test", "gone"))
		must(a.revoke(document.Predicate{SPIFFEID: web}))
		unlisted := a.issue(web, "n1") // it was being signed meanwhile
		a.end()
		a = f.open("a")
		if err := a.manager.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.settled("after the start", unlisted)
	})
}
