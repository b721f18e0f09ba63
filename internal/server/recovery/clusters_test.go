package recovery

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestARestoreAdmitsNoClusterThatWasShutOut(t *testing.T) {
	now := time.Now()
	type record = document.DownstreamServer
	added := func(ago time.Duration, pin string) record {
		return record{Cluster: "east", Account: document.JoinedAccount, Join: &document.DownstreamJoin{
			Created: now.Add(-ago), Expires: now.Add(time.Hour), Pin: pin,
		}}
	}
	forgotten := func(x record) record { x.Forgotten = now; return x }
	with := func(all ...record) *document.Document {
		return &document.Document{
			Format: document.FleetFormat, Domains: map[string]*document.DomainState{"a": {Downstream: all}},
		}
	}
	for name, c := range map[string]struct {
		backup, stored *document.Document
		precedes       bool
		admitted       string // the pin, "token" for any holder of the join token, or "" for nobody
	}{
		"an unused token":            {with(added(2, "")), with(), false, ""},
		"the token was used":         {with(added(2, "")), with(added(2, "a")), false, "a"},
		"added later":                {with(), with(added(2, "a")), false, "a"},
		"replaced":                   {with(added(2, "a")), with(added(1, "b")), false, "b"},
		"replaced, not joined":       {with(added(2, "a")), with(added(1, "")), false, ""},
		"replaced before the backup": {with(added(1, "b")), with(forgotten(added(2, "a"))), false, "b"},
		"forgotten":                  {with(added(2, "a")), with(forgotten(added(2, "a"))), false, ""},
		"allowed before the backup":  {with(added(2, "a")), with(forgotten(added(2, "a"))), true, "a"},
	} {
		keepClusters(c.backup, c.stored, c.precedes)
		expireClusterTokens(c.backup, now)
		got := ""
		if x := c.backup.Domains["a"].Downstream[0]; x.Forgotten.IsZero() && x.Join.Joined() {
			got = x.Join.Pin
		} else if x.Forgotten.IsZero() && x.Join.Admits(now) {
			got = "token"
		}
		if got != c.admitted {
			t.Errorf("%s: the restored state admits %q, want %q", name, got, c.admitted)
		}
	}
}
