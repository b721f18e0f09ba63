package health

import (
	"strings"
	"testing"
	"time"
)

// Every failure in a state is either a finding or pending, and never both.
func TestNoFailureIsSilent(t *testing.T) {
	Starting := func(s *State) { s.Started = new(s.Time.Add(-time.Second)) }
	for _, c := range []struct {
		name             string
		change           func(*State)
		finding, pending string
	}{
		{"healthy", func(*State) {}, "", ""},
		{"healthy and young", Starting, "", ""},
		{"key", func(s *State) { Starting(s); s.Keys[0].Checked = nil }, "", "key of issuer a has not been checked"},
		{"store", func(s *State) { Starting(s); s.Store = new(Store) }, "", "not confirmed"},
		{"policies loading", func(s *State) {
			Starting(s)
			s.Policies = &Policies{Unread: true, Error: "files: not synced yet"}
		}, "", "are not sent to agents yet"},
		{"malformed policy file", func(s *State) {
			Starting(s)
			s.Policies = &Policies{Unread: true, Error: "policy.yaml: line 1"}
		}, "", "policy.yaml: line 1"},
		{"policies never read", func(s *State) { s.Policies = &Policies{Unread: true} }, "critical policy.failing", ""},
		{"policy file just broke", func(s *State) { s.Retrying = []string{"a.yaml: line 1"} }, "", "a.yaml: line 1"},
		{"policy file stays broken", func(s *State) {
			s.Policies = &Policies{Error: "a.yaml: line 1"}
		}, "warning policy.failing", ""},
		{"naming loading", func(s *State) {
			Starting(s)
			s.Kubernetes = Kubernetes{Unread: true, Naming: "cluster a: not synced yet"}
		}, "", "secure naming"},
		{"naming forbidden", func(s *State) {
			s.Kubernetes = Kubernetes{Unread: true, Naming: "services: forbidden"}
		}, "critical naming.failing", ""},
		{"CRL retried", func(s *State) { s.CRLs = &CRLs{Error: "no key", Failing: &s.Time} }, "", "no key"},
		{"CRL failing", func(s *State) {
			s.CRLs = &CRLs{Error: "no key", Failing: new(s.Time.Add(-time.Hour))}
		}, "critical crl.stale", ""},
		{"rotation", func(s *State) { s.Rotation = &Rotation{Since: s.Time, Failure: "no key"} }, "", "no key"},
		{"federation retried", func(s *State) {
			s.Federation = []Federated{{TrustDomain: "b", Since: &s.Time, LastSuccess: &s.Time, Error: "refused"}}
		}, "", "refused"},
		{"no bundle", func(s *State) { s.Federation = []Federated{{TrustDomain: "b"}} }, "", "not been fetched"},
	} {
		s := caWith(t, RenewedByServer)
		c.change(s)
		finding := strings.Join(judged(t, s), ", ")
		pending := strings.Join(Pending(s), "\n")
		if finding != c.finding || !strings.Contains(pending, c.pending) || (pending == "") != (c.pending == "") {
			t.Errorf("%s: finding %q, pending %q; want %q and %q", c.name, finding, pending, c.finding, c.pending)
		}
	}
}

func TestOnlyWarningsWaitForTheirGrace(t *testing.T) {
	for id, grace := range graces {
		if entry(id).ID != id {
			t.Errorf("%s has a grace, and is not in the catalogue", id)
		}
		after := func(d time.Duration, s Severity) Severity { return Lasted(d, Found(id, s, "it", "fails"))[0].Severity }
		if after(grace-1, Warning) != Unknown || after(grace, Warning) != Warning || after(0, Critical) != Critical {
			t.Errorf("%s does not begin after %s", id, grace)
		}
	}
}
