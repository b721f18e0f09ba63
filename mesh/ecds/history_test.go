package ecds

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// parseSet parses policies of the form "ACTION FIELD=VALUE...". Each has one rule, and is named by its position.
func parseSet(policies ...string) *policy.Set {
	set := &policy.Set{Mesh: policy.Mesh{TrustDomains: []string{"td"}}, Peer: policy.PeerModes{Mode: policy.Permissive}}
	for i, p := range policies {
		words := strings.Fields(p)
		var rule policy.Rule
		for _, w := range words[1:] {
			name, value, _ := strings.Cut(w, "=")
			m := policy.Match{Field: policy.Field(name), Values: []policy.Value{policy.StringValue(value)}, At: fmt.Sprint(i)}
			if m.Field == policy.FieldHeader {
				m.Key = []string{"x-team"}
			}
			rule.When = append(rule.When, m)
		}
		set.Authorizations = append(set.Authorizations, &policy.Authorization{
			Ref: policy.Ref{Name: fmt.Sprint("p", i)}, Action: policy.Action(words[0]), Rules: []policy.Rule{rule},
		})
	}
	return set
}

// reasonFor returns the reason to close a request from alice, if any. The request started at began, its report was
// delayed in the proxy by waited, and its start time is skewed by jump.
func reasonFor(w *Workload, began time.Time, waited, jump time.Duration) (reason string) {
	message := batchOf(messageHTTP, encodeRequest("alice", func(e *httpEntry) {
		e.CommonProperties.StartTime = timestamppb.New(began.Add(jump))
		e.CommonProperties.Duration = durationpb.New(time.Since(began) - waited)
	}))
	pkitest.Must(0, decodeReports(bytes.NewReader(message), int64(len(message)), nil, func(e *report) error {
		p, _ := w.current()
		reason = p.reasonToClose(e, e.open(scope{}), false)
		return nil
	}))
	return reason
}

func TestOnlyChangesThatMayDenyCloseOlderRequests(t *testing.T) {
	const red, blue = "DENY header=red", "ALLOW header=blue"
	for name, c := range map[string]struct {
		before, after []string
		want          string
	}{
		"new DENY":                {nil, []string{"DENY path=/b", red}, "rule 0 of  /p1 is newer"},
		"new DENY on a token":     {nil, []string{"DENY requestPrincipal=issuer/eve"}, "is newer"},
		"changed DENY":            {[]string{red}, []string{"DENY header=green"}, "is newer"},
		"DENY of another client":  {[]string{red}, []string{red, red + " principal=td/bob"}, ""},
		"DENY of another path":    {nil, []string{red + " path=/b"}, ""},
		"moved DENY":              {[]string{red}, []string{"DENY principal=td/bob", red}, ""},
		"removed DENY":            {[]string{red, "DENY header=green"}, []string{red}, ""},
		"AUDIT":                   {nil, []string{"AUDIT header=red"}, ""},
		"first ALLOW":             {nil, []string{blue}, "ALLOW policies are newer"},
		"first ALLOW of a token":  {nil, []string{"ALLOW requestPrincipal=*"}, "ALLOW policies are newer"},
		"first ALLOW, decidable":  {nil, []string{blue, "ALLOW principal=td/alice"}, ""},
		"further ALLOW":           {[]string{blue}, []string{"ALLOW header=green", blue}, ""},
		"removed ALLOW":           {[]string{blue, "ALLOW header=green"}, []string{blue}, "changed or removed"},
		"narrowed ALLOW":          {[]string{"ALLOW principal=td/alice"}, []string{blue}, "changed or removed"},
		"another's ALLOW removed": {[]string{"ALLOW principal=td/bob", blue}, []string{blue}, ""},
		"last ALLOW removed":      {[]string{blue}, nil, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := NewWorkload(nil)
			enforce := func(policies ...string) time.Time {
				time.Sleep(time.Second)
				pkitest.Must(w.Enforce(parseSet(policies...)))
				time.Sleep(time.Millisecond)
				return time.Now()
			}
			beforeAgent := time.Now()
			older := enforce(c.before...)
			if got := reasonFor(w, beforeAgent, 0, 0); got != "" {
				t.Errorf("%s: the agent's start closes a request: %s", name, got)
			}
			newer := enforce(c.after...)
			for range 2 {
				time.Sleep(10 * time.Second)
				if got := reasonFor(w, older, 5*time.Second, 0); !hasReason(got, c.want) {
					t.Errorf("%s: older request: %q, want %q", name, got, c.want)
				}
				if got := reasonFor(w, newer, 5*time.Second, 0); got != "" {
					t.Errorf("%s: newer request: %s", name, got)
				}
				enforce(append(c.after, "DENY principal=td/carol header=red")...)
			}
		})
	}
}

func TestAChangeCountsFromItsAcknowledgment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorkload(nil)
		pkitest.Must(w.Enforce(parseSet()))
		older := time.Now()
		time.Sleep(time.Second)
		number := pkitest.Must(w.Enforce(parseSet("DENY header=red")))
		time.Sleep(time.Second)
		between := time.Now()
		time.Sleep(time.Second)
		if got := reasonFor(w, between, 0, 0); got != "" {
			t.Errorf("a proxy that never answers would lose every request: %s", got)
		}
		w.policies.history.taken(number, time.Now())
		time.Sleep(maxReportDelay)
		newer := time.Now()
		w.policies.history.taken(number+1, newer.Add(time.Second))
		if reasonFor(w, between, 0, 0) == "" {
			t.Error("a request that the proxy may not have checked stays open")
		}
		for _, jump := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
			if reasonFor(w, older, 0, jump) == "" || reasonFor(w, newer, 0, jump) != "" {
				t.Errorf("a clock jump of %s changes a decision", jump)
			}
		}
	})
}

func TestRemovedRulesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorkload(nil)
		older := time.Now()
		pkitest.Must(w.Enforce(parseSet("ALLOW header=blue", "ALLOW header=green")))
		for i := range 100 {
			time.Sleep(time.Second)
			pkitest.Must(w.Enforce(parseSet("ALLOW header=blue", fmt.Sprint("ALLOW path=/", strings.Repeat("x", 10<<10), i))))
		}
		if n := len(w.policies.history.removed); n > 30 {
			t.Errorf("%d rules are remembered", n)
		}
		if reasonFor(w, older, 0, 0) == "" || reasonFor(w, time.Now().Add(-10*time.Second), 0, 0) != "" {
			t.Error("a forgotten rule must close the requests from before its removal, and no others")
		}
	})
}

// An open request is closed if the old policies allowed it and the new ones deny it, even if its report omits some of
// its attributes.
func TestNoChangeLeavesADeniedRequestOpen(t *testing.T) {
	tokens := pkitest.Must(policytest.NewTokens(time.Now()))
	g := policytest.New(policytest.Seed(t), policy.HTTP, tokens, 1)
	closed := 0
	for range 40 {
		c := pkitest.Must(g.Composite(20))
		whole := variant{}.of(c.Set) // without CUSTOM policies
		whole.Ports = nil
		whole.Authorizations = c.Set.Authorizations[:0:0]
		for _, a := range c.Set.Authorizations {
			if a.Action == policy.Allow || a.Action == policy.Deny {
				whole.Authorizations = append(whole.Authorizations, a)
			}
		}
		for n := range whole.Authorizations {
			part := *whole
			part.Authorizations = whole.Authorizations[:n]
			for _, sets := range [][2]*policy.Set{{&part, whole}, {whole, &part}} {
				before := pkitest.Must(policy.NewEffective(sets[0]))
				p := &policies{effective: pkitest.Must(policy.NewEffective(sets[1]))}
				p.history = historyOf(sets[1]).after(historyOf(sets[0]), &update{number: 2, arrived: time.Now()})
				for i, q := range c.Queries {
					if before.Decide(q.Query).Outcome == policy.Denied || p.effective.Decide(q.Query).Outcome != policy.Denied {
						continue
					}
					o := &open{Query: q.Query, unknown: unknowns{serverName: true, token: true}}
					o.Peer.Metadata = nil
					o.Peer.ServerName = ""
					o.Request = &policy.Request{Method: q.Request.Method, Host: q.Request.Host, Path: q.Request.Path}
					if closed++; p.forbids(o) == "" {
						t.Errorf("%s, %d policies, query %d stays open", c.Name, n, i)
					}
				}
			}
		}
	}
	if closed == 0 {
		t.Error("no change denied anything")
	}
}

func TestANewlyRequiredTokenClosesOlderRequestsWithoutIt(t *testing.T) {
	before := parseSet()
	before.Requests = []*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: "a"}, {Issuer: "b"}}}}
	after := parseSet()
	after.Requests = []*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: "a", Required: true}, {Issuer: "b"}}}}
	now := time.Now()
	p := &policies{effective: pkitest.Must(policy.NewEffective(after))}
	p.history = historyOf(after).after(historyOf(before), &update{number: 2, arrived: now})
	request := func(claims map[string]any) *policy.Request {
		return &policy.Request{Method: "GET", Path: "/", Claims: claims}
	}
	for name, c := range map[string]struct {
		request *policy.Request
		age     time.Duration
		closed  bool
	}{
		"no token":         {request(nil), time.Second, true},
		"the optional one": {request(map[string]any{"iss": "b"}), time.Second, true},
		"the required one": {request(map[string]any{"iss": "a"}), time.Second, false},
		"a newer request":  {request(map[string]any{"iss": "b"}), -time.Second, false},
		"a TCP connection": {nil, time.Second, false},
	} {
		o := &open{Query: policy.Query{Request: c.request}, began: now.Add(-c.age)}
		o.unknown.token = c.request == nil || c.request.Claims == nil
		if reason := p.forbids(o); (reason != "") != c.closed {
			t.Errorf("%s: the reason to close is %q", name, reason)
		}
	}
}
