package machine

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const period = 2 * time.Minute

// fleet is a registry with machines that enrolled a year ago, and a purge period.
type fleet struct {
	fixture
	t   *testing.T
	key ed25519.PrivateKey
}

func newFleet(t *testing.T, purgeAfter time.Duration, names ...string) fleet {
	public, key, _ := ed25519.GenerateKey(nil)
	f := fleet{newFixture(t), t, key}
	f.purger.after = purgeAfter
	f.change(func(d *document.Document) {
		for _, name := range names {
			put(&d.Machines, name, &document.Machine{
				UID: "1", Key: public, Path: "/" + name, Method: "m", Enrolled: time.Now().AddDate(-1, 0, 0),
			})
		}
	})
	return f
}

func (f fleet) change(change func(*document.Document)) {
	f.elsewhere(f.t, change)
	f.env.Replica.Refresh(f.t.Context())
}

// run runs the server for a time, while the named machines have open streams.
func (f fleet) run(d time.Duration, connected ...string) {
	ctx, cancel := context.WithTimeout(f.t.Context(), d)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { f.env.Replica.Run(ctx) })
	wg.Go(func() { f.Run(ctx) })
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		for _, name := range connected {
			f.Authenticator.Seen(name, "1")
		}
	}
	wg.Wait()
}

func (f fleet) expect(names string) {
	f.t.Helper()
	if got := strings.Join(slices.Sorted(maps.Keys(f.state.document().Machines)), " "); got != names {
		f.t.Fatalf("enrolled: %q; want %q", got, names)
	}
}

func TestOnlyAbsentMachinesArePurged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, period, "gone", "later", "up")
		f.run(period, "up", "later")
		f.expect("gone later up") // the time before the setting does not count
		f.run(period-time.Second, "up")
		f.expect("later up")
		f.run(period/2, "up")
		f.expect("up")
		log := pkitest.Must(os.ReadFile(f.auditFile))
		if len(f.state.document().Evictions) > 0 || bytes.Count(log, []byte(`"event":"purging"`)) != 2 ||
			bytes.Count(log, []byte(`"event":"purged"`)) != 2 || !bytes.Contains(log, []byte(`"node":"gone"`)) {
			t.Errorf("blocked %v, and audited:\n%s", f.state.document().Evictions, log)
		}
		f.purger.after = 0
		if f.run(period / 4); f.state.document().Purge.After != 0 {
			t.Error("the watch outlives the setting")
		}
	})
}

func TestInterruptionsPurgeNothing(t *testing.T) {
	shift := func(by time.Duration) func(fleet) {
		return func(f fleet) {
			f.change(func(d *document.Document) {
				d.Purge.Since = d.Purge.Since.Add(by)
				d.Purge.Until = d.Purge.Until.Add(by)
			})
		}
	}
	for name, interrupt := range map[string]func(fleet){
		"outage":              func(fleet) { time.Sleep(100 * period) },
		"clock jumps forward": shift(-100 * period),
		"clock jumps back":    shift(100 * period),
		"unreachable servers": func(f fleet) { f.run(2 * period) },
		"restore": func(f fleet) {
			restored := pkitest.Must(f.state.document().ReissueBy(0, document.Import{Actor: "admin"}))
			for name, m := range restored.Machines {
				if !m.LastSeen.IsZero() || restored.Purge.After != 0 {
					f.t.Errorf("the restored document keeps the last-seen time of %s, or the watch %+v", name, restored.Purge)
				}
			}
			f.change(func(d *document.Document) {
				d.Machines = restored.Machines
				d.Purge = restored.Purge
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, period, "off", "up")
				f.run(period/3, "up")
				interrupt(f)
				f.run(period, "up")
				f.expect("off up")
				f.run(period/2, "up")
				f.expect("up")
			})
		})
	}
}

func TestNoPurgeWithoutEveryReplicaOrTheAuditLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, period, "elsewhere", "up")
		f.run(period, "up")
		f.change(func(d *document.Document) {
			if err := d.Register("other", document.LogState{}); err != nil {
				t.Fatal(err)
			}
		})
		f.run(period/2, "up") // it has no status record
		f.expect("elsewhere up")

		// It has a recent one, but does not follow the store.
		other := statusrecord.Open(statusrecord.Config{
			Store: f.store, Sealer: f.sealer, Domain: f.env.Replica.Domain(), Replica: "other", Logger: f.env.Logger,
		})
		other.Own(func(n *statusrecord.Record) { n.Acknowledged = 1 })
		if err := errors.Join(other.Read(t.Context()), other.Write(t.Context()), f.env.StatusRecords.Read(t.Context()),
			f.purger.checkReplicas(time.Now())); err != nil {
			t.Fatal(err)
		}
		f.change(func(d *document.Document) { d.Purge.Since = d.Purge.Since.Add(-period) })
		f.run(period/2, "up")
		f.expect("elsewhere up")

		f.change(func(d *document.Document) { pkitest.Must(d.Forget("other", time.Now())) })
		f.env.Log.Close()
		f.run(2*period, "up")
		f.expect("elsewhere up")
	})
}

func TestAReturningMachineIsStoredAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, period, "vm")
		f.run(period / 4)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go f.Run(ctx)
		pkitest.Must(f.Authenticator.Authenticate(ctx, pkitest.Must(
			join.SignToken(f.key, join.Claims{Name: "vm", UID: "1"}, time.Now()))))
		if synctest.Wait(); time.Since(f.state.document().Machines["vm"].LastSeen) > time.Second {
			t.Errorf("stored %+v", f.state.document().Machines["vm"])
		}
	})
}

func TestLastSeenIsStoredCoarselyAndPurgesNothingByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 0, "off", "up")
		f.run(pruneEvery+time.Second, "up")
		stored := f.state.document().Machines["up"].LastSeen
		f.run(2*pruneEvery, "up")
		f.expect("off up")
		if d := f.state.document(); stored.IsZero() || !d.Machines["up"].LastSeen.Equal(stored) || d.Purge.After != 0 {
			t.Errorf("stored %s and then %+v, with %+v", stored, d.Machines["up"], d.Purge)
		}
		s := f.Admin
		list := pkitest.Must(s.ListMachines(t.Context(), new(adminv1.ListMachinesRequest)))
		off := list.Machines[0]
		up := list.Machines[1]
		if !off.LastSeen.AsTime().Equal(off.Enrolled.AsTime()) || time.Since(up.LastSeen.AsTime()) > 3*time.Second {
			t.Errorf("listed %v", list)
		}
	})
}

func TestLastSeenSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 0, "vm")
		f.env.ContactsFile = t.TempDir() + "/contacts"
		f.contacts.file = f.env.ContactsFile
		f.run(10*time.Second, "vm")
		env := f.env
		env.Metrics = prometheus.NewRegistry()
		if at := pkitest.Must(Open(nil, env)).contacts.lastSeen("vm", f.state.document().Machines["vm"]); time.Since(at) > 3*time.Second {
			t.Errorf("last seen %s", at)
		}
	})
}
