package backup

import (
	"testing"

	"github.com/chancery-project/chancery/ca/document"
)

func TestARestoreKeepsExclusionsAndRetiredKeys(t *testing.T) {
	join := &document.DownstreamJoin{Pin: "pin"}
	backup := &document.DomainState{
		Fleet:      document.Fleet{JWTKeys: document.Shared, Federation: document.Shared, Retired: "first"},
		Downstream: []document.DownstreamServer{{Cluster: "east", Join: join}, {Cluster: "west", Join: join}},
	}
	stored := &document.DomainState{
		Fleet: document.Fleet{JWTKeys: document.Shared, Federation: document.Separate, Retired: "first second"},
		Downstream: []document.DownstreamServer{
			{Cluster: "east", Join: join, JWTKeys: document.Separate}, {Cluster: "west", Join: join},
			{Cluster: "by-account", JWTKeys: document.Separate},
		},
	}
	with := func(s *document.DomainState) *document.Document {
		return &document.Document{Domains: map[string]*document.DomainState{domain: s}}
	}
	if kept := keepAll(with(backup), with(stored), Later); len(kept) != 3 || backup.Fleet != stored.Fleet {
		t.Errorf("the restore keeps %q, and the fleet has %+v", kept, backup.Fleet)
	}
	for name, want := range map[string]bool{"east": false, "west": true, "by-account": false} {
		if x := backup.Downstream.Get(name, ""); x == nil || backup.Hierarchy().SharesJWTKeys(x) != want {
			t.Errorf("cluster %s has the record %+v", name, x)
		}
	}
}
