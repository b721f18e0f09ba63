package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestARestoreBringsBackNoJWTKeyOfAnotherCA(t *testing.T) {
	// The CA is both a parent and a cluster, so that one document covers both lists.
	with := func(version uint64, fromParent string, keys ...document.ClusterJWTKey) *document.Document {
		domains := map[string]*document.DomainState{"a": {
			Fleet:      document.Fleet{JWTKeys: document.Shared},
			Parent:     &document.Parent{JWTKeys: []document.SharedJWTKey{{ID: fromParent, JWK: []byte("{}")}}},
			Downstream: []document.DownstreamServer{{Cluster: "east", JWT: document.ClusterJWT{Keys: keys}}},
		}}
		return &document.Document{Version: version, Domains: domains}
	}
	type key = document.ClusterJWTKey
	for version, want := range map[uint64][]string{6: {"new above", "new"}, 4: nil} {
		backup := with(5, "old above", key{ID: "old"}, key{ID: "stolen"}, key{ID: "known", Tainted: true})
		other := with(version, "new above", key{ID: "stolen", Tainted: true}, key{ID: "known"}, key{ID: "new"})
		keepAll(backup, other, Forked)
		replaceFleetKeys(backup, []State{{Document: other}}, time.Now())
		var ids []string
		for _, k := range backup.Domains["a"].Hierarchy().FleetJWTKeys() {
			ids = append(ids, k.ID)
		}
		if j := &backup.Domains["a"].Downstream[0].JWT; !slices.Equal(ids, want) || !j.Key("stolen").Tainted {
			t.Errorf("over version %d, the restored state publishes %q, and has %+v", version, ids, j.Keys)
		}
	}
}
