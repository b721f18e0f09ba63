package agreement_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var migratedPaths = []string{
	"/ns/shop/sa/web", "/ns/shop/sa/api", "/ns/bank/sa/web", "/billing", "/billing/eu", "/vm/a/b/c",
	"/ns/shop/sa/web/pod/1", "/x/old.test/billing",
}

// migration is a random installation. Its trust domains begin and end alike, so that wildcards span several.
type migration struct {
	*rand.Rand
	from, to         string
	aliases, foreign []string
	objects          []policy.Object
	ports            []policy.PortPolicy
	compile          bool // also evaluate the compiled policies, which is slow
}

func newMigration(r *rand.Rand) *migration {
	names := []string{"cluster.local", "old.test", "old.test.eu", "new.test", "renew.test", "new.local", "mesh"}
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	m := &migration{Rand: r, from: names[0], to: names[1], foreign: names[2:4], aliases: names[4 : 4+r.IntN(3)]}
	for i := range 1 + r.IntN(2) {
		rule := policy.Rule{When: policy.Clause{m.match()}}
		if r.IntN(2) == 0 {
			rule = policy.Rule{From: []policy.Clause{{m.match()}, {m.match(), m.match()}}[:1+r.IntN(2)]}
		}
		a := &policy.Authorization{
			Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: fmt.Sprint(i)},
			Action: []policy.Action{policy.Allow, policy.Deny}[r.IntN(2)], Rules: []policy.Rule{rule},
		}
		m.objects = append(m.objects, policy.Object{Ref: a.Ref, Authorization: a})
	}
	if r.IntN(5) == 0 { // as from Linkerd's objects
		m.ports = []policy.PortPolicy{{Port: 80, Protocol: policy.ProtocolDetect, Grants: []*policy.Grant{{
			Clients: policy.ClientsListed, Accounts: []string{"shop/*"},
			IDs: []string{"spiffe://" + m.from + m.pick(migratedPaths), "spiffe://" + m.foreign[0] + "/billing"},
		}}}}
	}
	return m
}

func (m *migration) pick(of []string) string { return of[m.IntN(len(of))] }

func (m *migration) match() policy.Match {
	x := policy.Match{Field: policy.FieldPrincipal}
	if m.IntN(3) == 0 {
		x.Field = policy.FieldTrustDomain
	}
	for range 1 + m.IntN(3) {
		text := m.from
		if m.IntN(3) == 0 {
			text = m.pick(slices.Concat(m.aliases, m.foreign, []string{m.to, "cluster.local"}))
		}
		if x.Field == policy.FieldPrincipal {
			text += m.pick(migratedPaths)
		}
		cut := m.IntN(len(text) + 1)
		v := policy.StringValue(m.pick([]string{text, text[:cut] + "*", "*" + text[cut:]}))
		if m.IntN(3) == 0 {
			x.Not = append(x.Not, v)
		} else {
			x.Values = append(x.Values, v)
		}
	}
	return x
}

func (m *migration) mesh(lineage ...string) policy.Mesh {
	return policy.Mesh{TrustDomains: slices.Concat(lineage, m.aliases), Lineage: lineage, Federated: m.foreign}
}

// willBreak reports whether a plan would object to the migration.
func (m *migration) willBreak() bool {
	before := m.mesh(m.from)
	after := m.mesh(m.from, m.to)
	for _, o := range m.objects {
		for _, domain := range before.TrustDomains {
			if len(after.Gains(&before, o.Authorization, domain)) > 0 {
				return true
			}
		}
	}
	return false
}

// outcomes sends a set to an agent, and returns the outcome of each path on each enforcer, by trust domain.
func (m *migration) outcomes(t *testing.T, sub *attach.Subscription) map[string][]policy.Outcome {
	shared, _, _ := sub.Set()
	set := *shared
	set.Ports = m.ports
	data := pkitest.Must(set.Encode())
	if bytes.Contains(data, []byte("lineage")) {
		t.Fatalf("a released agent would reject %s", data)
	}
	e := pkitest.Must(policy.NewEffective(pkitest.Must(policy.DecodeSet(data))))
	all := map[string][]policy.Outcome{}
	for _, b := range backends {
		compiled := pkitest.Must(b.of(e))
		for _, domain := range slices.Concat(set.Mesh.TrustDomains, m.foreign) {
			for _, path := range migratedPaths {
				q := policytest.Query{Query: policy.Query{
					Capability: b.capability, Destination: netip.MustParseAddrPort("10.0.0.1:80"),
					Peer: policy.Peer{
						ID:     pkitest.Must(trust.ParseID("spiffe://" + domain + path)),
						Source: netip.MustParseAddr("10.0.0.2"),
					},
				}}
				if b.capability == policy.HTTP {
					q.Request = &policy.Request{Method: "GET", Host: "shop", Path: "/"}
				}
				got := decided(e, q)
				if m.compile && pkitest.Must(compiled(q)) != got {
					t.Fatalf("%s disagrees with Decide that %s is %s under %s", b.name, q.Peer.ID, got, data)
				}
				all[domain] = append(all[domain], got)
			}
		}
	}
	return all
}

// TestMigrationChangesNoDecision compares each stage of a migration with the time before it. If the plan objects, the
// two names of an identity must still be treated alike, and federated identities as before.
func TestMigrationChangesNoDecision(t *testing.T) {
	const installations = 400
	r := rand.New(rand.NewPCG(policytest.Seed(t), 0))
	telling := 0
	for i := range installations {
		m := newMigration(r)
		m.compile = i%20 == 0 || process.Full()
		a := attach.New(m.mesh(m.from))
		a.Replace("", m.objects)
		sub := a.Subscribe(policy.Workload{Namespace: "shop"})
		original, _, _ := sub.Set()
		before := m.outcomes(t, sub)
		breaks := m.willBreak()
		if !breaks && slices.Contains(before[m.from], policy.Allowed) && slices.Contains(before[m.from], policy.Denied) {
			telling++
		}
		for _, stage := range []struct {
			name    string
			lineage []string
		}{
			{"from distribute to reissue", []string{m.from, m.to}},
			{"after an abort", []string{m.from}},
			{"from retire on", []string{m.to, m.from}},
			{"after going back", []string{m.from, m.to}},
		} {
			a.SetMesh(m.mesh(stage.lineage...))
			now := m.outcomes(t, sub)
			for domain, got := range now {
				want := before[domain]
				if domain == m.to {
					want = now[m.from]
				} else if breaks && len(stage.lineage) > 1 && !slices.Contains(m.foreign, domain) {
					continue
				}
				if !slices.Equal(got, want) {
					t.Fatalf("to %s, %s: the identities of %s get\n%v, want\n%v under\n%s",
						m.to, stage.name, domain, got, want, pkitest.Must(original.Encode()))
				}
			}
		}
	}
	if telling < installations/5 {
		t.Errorf("only %d installations could migrate and had both outcomes", telling)
	}
}
