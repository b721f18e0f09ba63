package document

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
)

func TestAParentIsDowngradedOnceItsClustersAreRemoved(t *testing.T) {
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	joined := &DownstreamJoin{Pin: "pin"}
	now := time.Now()
	for _, c := range []struct {
		name    string
		cluster DownstreamServer
		remedy  string // empty if the downgrade succeeds
	}{
		{"added", DownstreamServer{Account: JoinedAccount, Join: joined}, "downstream forget east"},
		{"added and forgotten", DownstreamServer{Account: JoinedAccount, Join: joined, Forgotten: now}, ""},
		{"by account and forgotten", DownstreamServer{Account: "ca/ca", Forgotten: now}, "downstream allow east"},
	} {
		before := New()
		c.cluster.Cluster = "east"
		before.Format = FleetFormat
		before.State(td).Downstream = []DownstreamServer{c.cluster}
		next := before.Clone()
		next.DropOptional(FollowedFormat)
		next.SetFormat(FollowedFormat, "a test")
		_, err := next.SettleFormat(before)
		if (err == nil) != (c.remedy == "") || (err != nil && !strings.Contains(err.Error(), c.remedy)) {
			t.Errorf("%s: got %v, want the remedy %q", c.name, err, c.remedy)
		}
		if len(before.Of(td).Downstream) != 1 || before.Of(td).Downstream[0].Cluster != "east" {
			t.Errorf("%s: the stored document has changed", c.name)
		}
	}
}
