package ecds

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// held is an open connection, whose proxy logs it while its mark is shown.
type held struct {
	report
	began time.Time
}

func holdAs(account string, http bool) *held {
	address := netip.MustParseAddrPort("10.0.0.1:80")
	h := &held{began: time.Now(), report: report{source: address, destination: address, tls: true, received: true}}
	h.peer = certificate{true, []trust.ID{pkitest.Must(trust.ParseID("spiffe://td/" + account))}}
	if http {
		h.request = &policy.Request{Method: "GET", Host: "web", Path: "/a"}
	}
	return h
}

// lines reports the connection every 10 s for some time, and returns the marks of its lines.
func (h *held) lines(w *Workload, d time.Duration) (all []closer.Mark) {
	for range d / (10 * time.Second) {
		time.Sleep(10 * time.Second)
		if h.mark.Shown {
			all = append(all, h.mark)
		}
		h.age = time.Since(h.began)
		p, _ := w.current()
		if m, changed := p.nextMark(&h.report, h.open(scope{}), time.Now()); changed {
			h.mark = m
		}
	}
	return all
}

func dry(set *policy.Set) *policy.Set {
	set.Authorizations[0].DryRun = true
	return set
}

func TestADryRunLogsAConnectionOnlyNowAndThen(t *testing.T) {
	for http, each := range map[bool]int{false: 1, true: 2} {
		synctest.Test(t, func(t *testing.T) {
			w := NewWorkload(nil)
			h := holdAs("mallory", http)
			expect := func(when string, d time.Duration, want int) {
				t.Helper()
				if got := h.lines(w, d); len(got) != want {
					t.Errorf("HTTP %t, %s: the lines are %+v, want %d", http, when, got, want)
				}
			}
			pkitest.Must(w.Enforce(dry(denying(policy.Permissive))))
			expect("at first", 30*time.Second, each)
			expect("then", 9*time.Minute, 0)
			expect("in the next hour", time.Hour, 6*each)
			pkitest.Must(w.Enforce(dry(denying(policy.Strict))))
			expect("after an edit", 2*time.Minute, each)
			if http {
				h.began = time.Now()
				expect("with a new stream", 2*time.Minute, each)
			}
			pkitest.Must(w.Enforce(&policy.Set{Peer: policy.PeerModes{Mode: policy.Permissive}}))
			expect("without the dry run", time.Hour, 0)
		})
	}
}

func TestWhatADryRunWouldClose(t *testing.T) {
	edited := func(edit func(*policy.Authorization)) *policy.Set {
		set := dry(denying(policy.Permissive))
		edit(set.Authorizations[0])
		return set
	}
	byHeader := func(action policy.Action) *policy.Set {
		return edited(func(a *policy.Authorization) {
			a.Action = action
			a.Rules[0].When[0].Field = policy.FieldHeader
			a.Rules[0].When[0].Key = []string{"x-team"}
		})
	}
	audited := denying(policy.Permissive)
	audited.Authorizations = nil
	audited.Ports = []policy.PortPolicy{{Port: 80, Ref: policy.Default("audit"), Grants: []*policy.Grant{
		{Ref: policy.Default("known"), Clients: policy.ClientsListed, IDs: []string{"spiffe://td/alice"}},
		{Ref: policy.Default(policy.DefaultAudit), Clients: policy.ClientsAll},
	}}}
	allowing := edited(func(a *policy.Authorization) { a.Action = policy.Allow })
	const rule = "ns[]-policy[p]-rule[0]"
	for name, c := range map[string]struct {
		set     *policy.Set
		account string
		want    closer.Mark // with the start of its Why
	}{
		"a DENY":            {dry(denying(policy.Permissive)), "mallory", closer.Mark{Deny: rule, Why: "rule 0 of"}},
		"another's DENY":    {dry(denying(policy.Permissive)), "alice", closer.Mark{}},
		"no ALLOW":          {allowing, "alice", closer.Mark{Allow: "denied", Why: "there are ALLOW"}},
		"an ALLOW":          {allowing, "mallory", closer.Mark{}},
		"a DENY by header":  {byHeader(policy.Deny), "alice", closer.Mark{Deny: rule, Why: undecided}},
		"an ALLOW by one":   {byHeader(policy.Allow), "alice", closer.Mark{Allow: "denied", Why: undecided}},
		"Linkerd's audit":   {audited, "mallory", closer.Mark{Audit: "audit"}},
		"a grant before it": {audited, "alice", closer.Mark{}},
		"Istio's AUDIT": {
			edited(func(a *policy.Authorization) { a.Action, a.DryRun = policy.Audit, false }), "mallory", closer.Mark{},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := NewWorkload(nil)
			pkitest.Must(w.Enforce(c.set))
			h := holdAs(c.account, true)
			got := append(h.lines(w, time.Minute), closer.Mark{})[0]
			if got.Deny != c.want.Deny || got.Allow != c.want.Allow || got.Audit != c.want.Audit ||
				!strings.HasPrefix(got.Why, c.want.Why) {
				t.Errorf("%s: the mark is %+v, want %+v", name, got, c.want)
			}
			if p, _ := w.current(); p.reasonToClose(&h.report, h.open(scope{}), false) != "" {
				t.Errorf("%s: the connection is closed", name)
			}
		})
	}
}
