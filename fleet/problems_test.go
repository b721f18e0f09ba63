package fleet

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/endorsement"
)

func TestAClusterLagsAMinuteAfterAChange(t *testing.T) {
	then := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	past := func(reason document.Reason) []document.PastRotation {
		return []document.PastRotation{{Rotation: document.Rotation{FromRoot: "old", Reason: reason}, Ended: then}}
	}
	for name, c := range map[string]struct {
		state       document.DomainState
		root        string // the cluster's
		early, late string
	}{
		"current": {document.DomainState{Revocations: []document.Revocation{{Version: 5, Time: then}}}, "new", "", ""},
		"a revocation": {document.DomainState{Revocations: []document.Revocation{{Version: 6, Time: then}}}, "new",
			"", "has not confirmed the revocation"},
		"a phase": {document.DomainState{Rotation: &document.Rotation{Version: 6, Since: then, Phase: "reissue"}}, "new",
			"", "has not confirmed phase reissue"},
		"its turn in a rotation": {document.DomainState{
			Rotation: &document.Rotation{Kind: document.KindRoot, Version: 5, Since: then},
		}, "new", "", ""},
		"an unlisted root in a rotation": {document.DomainState{
			Rotation: &document.Rotation{Kind: document.KindRoot, Version: 5, Since: then},
		}, "old", "signed under root old", "signed under root old"},
		"a missed rotation": {document.DomainState{Past: past(document.ReasonRequested)}, "old",
			"signed under root old", "signed under root old"},
		"a stolen root": {document.DomainState{Past: past(document.ReasonCompromised)}, "old",
			"still trusted the compromised root old", "still trusted the compromised root old"},
	} {
		c.state.Authorities = []document.Authority{{ID: "new", Kind: document.KindRoot, State: document.StateActive}}
		x := &document.DownstreamServer{Report: &document.Report{Applied: 5, Roots: []string{c.root}, Signing: c.root}}
		if got := hasOtherRoots(&c.state, x.Report); got != (c.root == "old") {
			t.Errorf("%s: hasOtherRoots is %t", name, got)
		}
		for after, want := range map[time.Duration]string{time.Second: c.early, 2 * lagAfter: c.late} {
			got := lagOf(&c.state, x, then.Add(after))
			if !strings.HasPrefix(got.Problem, want) || (got.Problem == "") != (want == "") ||
				got.Critical != strings.Contains(want, "compromised") {
				t.Errorf("%s, after %s: %+v", name, after, got)
			}
		}
	}
}

func TestSettingsCountOnlyWhereTheyHaveEffect(t *testing.T) {
	jwt := document.Fleet{JWTKeys: document.Shared}
	report := new(document.Report)
	keys := document.ClusterJWT{Keys: []document.ClusterJWTKey{{ID: "k"}}}
	for name, c := range map[string]struct {
		fleet   document.Fleet
		cluster document.DownstreamServer
		want    string
	}{
		"shared keys":       {jwt, document.DownstreamServer{Report: report, JWT: keys}, ""},
		"no keys yet":       {jwt, document.DownstreamServer{Report: report}, "has none of them yet"},
		"no report":         {jwt, document.DownstreamServer{}, "has not reported"},
		"an excluded one":   {jwt, document.DownstreamServer{Report: report, JWTKeys: document.Separate}, ""},
		"nothing is shared": {document.Fleet{}, document.DownstreamServer{Report: report}, ""},
	} {
		c.cluster.Cluster = "east"
		s := &document.DomainState{Fleet: c.fleet, Downstream: []document.DownstreamServer{c.cluster}}
		if got := unappliedOf(s)["east"]; !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestAClusterReportsARecoveryKeyThatItsParentLacks(t *testing.T) {
	first := []byte("first")
	followsFirst := endorsement.Trust{Recovery: endorsement.PinOf(first)}
	for name, c := range map[string]struct {
		state *state
		want  string
	}{
		"no state yet":          {nil, ""},
		"no recovery key":       {new(state), ""},
		"the same recovery key": {&state{keys: followsFirst, history: endorsement.History{{Recovery: first}}}, ""},
		"a lost recovery key":   {&state{keys: followsFirst}, "recovery-key.differs"},
		"another recovery key": {
			&state{keys: followsFirst, history: endorsement.History{{Recovery: []byte("second")}}},
			"recovery-key.differs",
		},
	} {
		got := ""
		for _, p := range recoveryKeyProblems(c.state) {
			got += p.ID
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
