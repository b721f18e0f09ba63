package adminapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// TestLatestExpiry checks the estimate of a rotation's latest completion: the deadline of the current phase's gates
// plus the maximum durations of the later phases. There is no estimate if an open gate has no deadline or the rotation
// is paused.
func TestLatestExpiry(t *testing.T) {
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	plan := []planner.PlannedPhase{
		{Phase: document.PhasePrepare}, {Phase: document.PhaseDistribute, Most: time.Hour}, {Phase: document.PhaseActivate, Most: time.Minute}, {Phase: document.PhaseReissue, Most: time.Hour},
	}
	open := phases.Gate{Name: phases.GateConsumers}
	until := phases.Gate{Name: phases.GateReaders, Until: now.Add(10 * time.Minute)}
	for _, c := range []struct {
		name  string
		phase document.Phase
		since time.Duration // how long ago the phase began
		gates []phases.Gate
		want  time.Duration // from now; 0 if there is no estimate
	}{
		{"all has passed", document.PhaseDistribute, time.Minute, []phases.Gate{{Passed: true}}, 61 * time.Minute},
		{"a gate without an end", document.PhaseDistribute, time.Minute, []phases.Gate{open}, 0},
		{"a gate with an end", document.PhaseDistribute, time.Minute, []phases.Gate{until}, 10*time.Minute + 61*time.Minute},
		{"both", document.PhaseDistribute, time.Minute, []phases.Gate{until, open}, 0},
		{"longer than was thought, with an end", document.PhaseDistribute, 2 * time.Hour, []phases.Gate{until}, 10*time.Minute + 61*time.Minute},
		{"longer than was thought", document.PhaseDistribute, 2 * time.Hour, []phases.Gate{open, until}, 0},
		{"pods to restart", document.PhaseDistribute, time.Minute, []phases.Gate{{Name: phases.GateRestarts}}, 0},
		{"pods to restart later", document.PhaseReissue, time.Minute,
			[]phases.Gate{{Name: phases.GateRestarts, Passed: true, Want: 1}}, 0},
		{"the last phase", document.PhaseReissue, 10 * time.Minute, []phases.Gate{until}, 10 * time.Minute},
		{"an end that is over", document.PhaseReissue, time.Minute, []phases.Gate{{Until: now.Add(-time.Second)}}, 0},
		{"a phase that is not planned", document.PhaseRetire, time.Minute, nil, 0},
	} {
		e := estimate{plan, &planner.Status{Rotation: &document.Rotation{Phase: c.phase, Since: now.Add(-c.since)}, Gates: c.gates}, now}
		at, ok := e.latest("")
		if c.name == "an end that is over" { // the gate passes at the next evaluation
			if !ok || !at.Equal(now) {
				t.Errorf("%s: %s, %t", c.name, at, ok)
			}
			continue
		}
		if ok != (c.want != 0) || (ok && at.Sub(now) != c.want) {
			t.Errorf("%s: %s, %t; want %s", c.name, at.Sub(now), ok, c.want)
		}
		e.status.Rotation.Paused = &now
		if _, ok := e.latest(""); ok {
			t.Errorf("%s: it ends though it is paused", c.name)
		}
	}
}

// TestBadRequestsAreRefused checks that an invalid rotation kind, reason or gate override is rejected with an error
// that names the valid choices.
func TestBadRequestsAreRefused(t *testing.T) {
	for _, c := range []struct{ kind, reason, want string }{
		{"", "", `cannot rotate ""; use root or issuer`},
		{"leaf", "", `cannot rotate "leaf"`},
		{"root", "policy", `unknown reason "policy"; use now, compromised or none`},
	} {
		_, err := parseRequest(&chanceryv1.StartRotationRequest{Kind: c.kind, Reason: c.reason})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	s := &planner.Status{Rotation: &document.Rotation{Phase: document.PhaseReissue}, Gates: []phases.Gate{{Name: phases.GateConsumers, Passed: true}, {Name: phases.GateWait, Waiting: []string{"until noon"}}}}
	for gate, want := range map[string]string{
		"":               `phase reissue has no gate ""; it has consumers, which have passed`,
		phases.GateWait:  `gate "wait" of phase reissue cannot be overridden: until noon`,
		"replicas\x1b":   `no gate "replicas\x1b"`,
		"consumers":      "",
		"no gate at all": `no gate "no gate at all"`,
	} {
		if err := checkGate(s, gate); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %v, want %q", gate, err, want)
		}
	}
	s.Gates = []phases.Gate{{Name: phases.GateSuccessor}}
	if err := checkGate(s, "replicas"); err == nil || !strings.Contains(err.Error(), "phase reissue has no gate that can be overridden") {
		t.Error(err)
	}
}

func TestBecauseIsBounded(t *testing.T) {
	for text, want := range map[string]string{
		"": "--because TEXT", " \t": "requires a reason", "a\nb": "one line", strings.Repeat("x", MaxBecause+1): "at most 500 printable bytes", strings.Repeat("x", MaxBecause): "", "the node burnt down": "",
	} {
		if err := CheckBecause(text); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%.20q: %v, want %q", text, err, want)
		}
	}
}

// TestMigrationRequests checks how a migration's target trust domain, share and namespaces are parsed, validated and
// reported.
func TestMigrationRequests(t *testing.T) {
	for _, c := range []struct {
		q    *chanceryv1.StartRotationRequest
		want string // the parsed migration, or the expected error
	}{
		{&chanceryv1.StartRotationRequest{Kind: "root"}, "<nil>"},
		{&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new"}, "&{new 100 []}"},
		{&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new", Share: new(uint32(0))}, "&{new 0 []}"},
		{&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new", Share: new(uint32(1 << 31))}, "&{new 101 []}"}, // package phases refuses it
		{&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new", Namespaces: []string{"a"}}, "&{new 0 [a]}"},
		{&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new", Share: new(uint32(7)), Namespaces: []string{"a"}}, "&{new 7 [a]}"},
		{&chanceryv1.StartRotationRequest{Kind: "issuer", Share: new(uint32(7))}, "apply only to a migration"},
		{&chanceryv1.StartRotationRequest{Kind: "root", Reason: Compromised, Namespaces: []string{"a"}}, "apply only to a migration"},
		{&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "New"}, "to_domain: "},
		{&chanceryv1.StartRotationRequest{Kind: "issuer", ToDomain: "new"}, "must be a root rotation, and not for"},
		{&chanceryv1.StartRotationRequest{Kind: "root", Reason: Compromised, ToDomain: "new"}, "must be a root rotation, and not for"},
	} {
		what, err := parseRequest(c.q)
		switch {
		case err != nil && (status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%v: %v; want %q", c.q, err, c.want)
		case err == nil && fmt.Sprint(what.Migrate) != c.want:
			t.Errorf("%v: %v; want %s", c.q, what.Migrate, c.want)
		}
	}
	out := describe(&document.Rotation{Kind: document.KindRoot, Migration: &document.Migration{From: "old", To: "new", Share: 7, Namespaces: []string{"a"}}})
	if out.GetFromDomain() != "old" || out.GetToDomain() != "new" || out.GetShare() != 7 || len(out.GetNamespaces()) != 1 {
		t.Errorf("%v", out)
	}
}

// TestFormerNames checks that an agent's uses of a former trust domain are reported in one entry, with a long list of
// names truncated.
func TestFormerNames(t *testing.T) {
	uses := FormerUses(func(d trust.Domain) ([]hub.Former, int) {
		return []hub.Former{{Agent: "agent a", Names: []string{d.URI()}}, {Agent: "agent b", Names: []string{"1", "2", "3", "4", "5", "6", "7"}}}, 9
	})(trust.Domain{})
	if len(uses) != 2 {
		t.Fatalf("%+v", uses)
	}
	if uses[0].Kind != "names" || uses[0].Who != "agent a" || uses[1].Detail != "its consumers request 1, 2, 3, 4, 5 and 2 more" || uses[1].Count != 9 {
		t.Errorf("%+v", uses)
	}
}

// TestD24ConfigsThatRefuse checks that a migration to an alias or to a federated trust domain is refused.
func TestD24ConfigsThatRefuse(t *testing.T) {
	var all []trust.Domain
	for _, name := range []string{"alias", "foreign", "new"} {
		d, err := trust.ParseDomain(name)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, d)
	}
	refuses := func(to trust.Domain) error { return CheckMigration(to, all[:1], all[1:2]) }
	for i, want := range []string{"trustDomainAliases", "is federated", ""} {
		if err := refuses(all[i]); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v; want %q", all[i], err, want)
		}
	}
}
