package backup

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
	listed := record{Cluster: "east", Account: "chancery/server"} // it authenticates with that account's tokens
	forgotten := func(x record) record { x.Forgotten = now; return x }
	with := func(all ...record) *document.Document {
		return &document.Document{Domains: map[string]*document.DomainState{"a": {Downstream: all}}}
	}
	for name, c := range map[string]struct {
		backup, stored *document.Document
		relation       Relation
		admitted       string // the pin, "token" for any holder of the join token, "account", or "" for nobody
	}{
		"an unused token":             {with(added(2, "")), with(), Later, ""},
		"the token was used":          {with(added(2, "")), with(added(2, "a")), Later, "a"},
		"added later":                 {with(), with(added(2, "a")), Later, "a"},
		"replaced":                    {with(added(2, "a")), with(added(1, "b")), Later, "b"},
		"replaced, not joined":        {with(added(2, "a")), with(added(1, "")), Later, ""},
		"replaced before the backup":  {with(added(1, "b")), with(forgotten(added(2, "a"))), Forked, "b"},
		"forgotten":                   {with(added(2, "a")), with(forgotten(added(2, "a"))), Later, ""},
		"allowed before the backup":   {with(added(2, "a")), with(forgotten(added(2, "a"))), Earlier, "a"},
		"replaced, then removed":      {with(added(2, "a")), with(), Later, ""},
		"unknown to another history":  {with(added(2, "a")), with(), Forked, "a"},
		"an account":                  {with(listed), with(listed), Later, "account"},
		"a forgotten account":         {with(listed), with(forgotten(listed)), Later, ""},
		"a later, forgotten account":  {with(), with(forgotten(listed)), Later, ""},
		"an account that was allowed": {with(listed), with(forgotten(listed)), Earlier, "account"},
	} {
		keepAll(c.backup, c.stored, c.relation)
		expireClusterTokens(c.backup, nil, now)
		got := ""
		if x := c.backup.Domains["a"].Downstream[0]; x.Forgotten.IsZero() && x.Join.Joined() {
			got = x.Join.Pin
		} else if x.Forgotten.IsZero() && x.Join.Admits(now) {
			got = "token"
		} else if x.Forgotten.IsZero() && x.Join == nil {
			got = "account"
		}
		if got != c.admitted {
			t.Errorf("%s: the restored state admits %q, want %q", name, got, c.admitted)
		}
	}
}
