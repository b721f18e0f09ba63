package fleet

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/pki/endorsement"
)

func TestSettingsCountOnlyWhereTheyHaveEffect(t *testing.T) {
	jwt := document.Fleet{JWTKeys: document.Shared}
	federation := document.Fleet{Federation: document.Shared}
	current := &document.Report{FollowsKeys: true}
	earlier := new(document.Report)
	unfinished := &document.Report{FollowsKeys: true, Unfinished: true}
	keys := document.ClusterJWT{Keys: []document.ClusterJWTKey{{ID: "k"}}}
	for name, c := range map[string]struct {
		fleet   document.Fleet
		cluster document.DownstreamServer
		want    string
		finding bool
	}{
		"shared keys":         {jwt, document.DownstreamServer{Report: current, JWT: keys}, "", false},
		"no keys yet":         {jwt, document.DownstreamServer{Report: current}, "has none of them yet", false},
		"no report":           {jwt, document.DownstreamServer{}, "has not reported", false},
		"an unfinished state": {jwt, document.DownstreamServer{Report: unfinished}, "state upgrade", true},
		"an excluded one cannot verify": {
			jwt, document.DownstreamServer{Report: unfinished, JWTKeys: document.Separate}, "state upgrade", true,
		},
		"an earlier release":       {jwt, document.DownstreamServer{Report: earlier}, "0.5.0", true},
		"nothing is shared":        {document.Fleet{}, document.DownstreamServer{Report: earlier}, "", false},
		"bundles, earlier release": {federation, document.DownstreamServer{Report: earlier}, "federated bundles", true},
		"bundles need no format":   {federation, document.DownstreamServer{Report: unfinished}, "", false},
	} {
		c.cluster.Cluster = "east"
		d := &document.Document{Foreign: map[string]*document.FederatedDomain{"peer.example": {}}}
		s := &document.DomainState{Fleet: c.fleet, Downstream: []document.DownstreamServer{c.cluster}}
		got := unappliedOf(d, s)["east"]
		finding := obstacle(d, s, &s.Downstream[0]) != ""
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || finding != c.finding {
			t.Errorf("%s: %q, finding %t", name, got, finding)
		}
	}
}

func TestAClusterReportsHowItDiffersFromItsParent(t *testing.T) {
	first := []byte("first")
	second := []byte("second")
	followsFirst := endorsement.Trust{Recovery: endorsement.PinOf(first)}
	withKeys := state{Parent: document.Parent{JWTKeys: []document.SharedJWTKey{{ID: "k"}}}}
	for name, c := range map[string]struct {
		format int
		state  state
		want   string
	}{
		"JWT keys":              {document.UndoFormat, withKeys, ""},
		"JWT keys in format 11": {document.FleetFormat, withKeys, "fleet.unapplied"},
		"the same recovery key": {
			document.UndoFormat, state{keys: followsFirst, history: endorsement.History{{Recovery: first}}}, "",
		},
		"a lost recovery key": {document.UndoFormat, state{keys: followsFirst}, "recovery-key.differs"},
		"another recovery key": {
			document.UndoFormat, state{keys: followsFirst, history: endorsement.History{{Recovery: second}}},
			"recovery-key.differs",
		},
	} {
		got := ""
		for _, p := range differences(&document.Document{Format: c.format}, &c.state) {
			got += p.GetId()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
