package agreement_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestInvariant9Spellings checks that a real Envoy agrees with Decide on alternative encodings of the cases' paths and
// hosts, as a gateway and as a sidecar.
func TestInvariant9Spellings(t *testing.T) {
	t.Run("gateway", func(t *testing.T) { agreesOnSpellings(t, true) })
	t.Run("sidecar", func(t *testing.T) { agreesOnSpellings(t, false) })
}

func agreesOnSpellings(t *testing.T, atGateway bool) {
	process.EachEnvoy(t, func(t *testing.T, tool string) {
		path := process.Tool(t, tool)
		b := newTestbed(t)
		config := &bootstrapv3.Bootstrap{StaticResources: b.static(t)}
		r := rand.New(rand.NewPCG(uint64(policytest.Seed(t)), 0))
		var all []policytest.Case
		for _, c := range casesFor(t, tool, policy.HTTP) {
			rules := pkitest.Must(policytest.YAML(c.Set))
			if strings.Contains(rules, "aths:") || strings.Contains(rules, "osts:") {
				if atGateway {
					c.Set = labeled(c.Set)
				}
				if tool == process.OldestEnvoy && !process.Full() { // it has half the cases, and few that decoding decides
					c.Queries = slices.Repeat(c.Queries, 4)
				}
				c = respell(c, r)
				all = append(all, c)
				config.StaticResources.Listeners = append(config.StaticResources.Listeners, b.listeners(t, c, envoy.ProtocolHTTP)...)
			}
		}
		b.start(t, path, config)
		agreed := map[policy.Outcome]int{}
		byDecoding := 0
		for i, answers := range b.askAll(all) {
			e := effectiveOf(t, all[i].Set)
			keeping := effectiveOf(t, asIstio(labeled(all[i].Set, gateway.KeepPathsLabel)))
			for j, q := range all[i].Queries {
				want := e.Decide(q.Query)
				if got := answers[j]; got.err != nil || got.outcome != want.Outcome {
					t.Fatalf("%s, seed %d: got %s (%v), want %s, for\n%s\nof\n%s", all[i].Name, policytest.Seed(t),
						got.outcome, got.err, want.Why, q, withoutKeys(pkitest.Must(policytest.YAML(all[i].Set))))
				}
				agreed[want.Outcome]++
				if want.Outcome == policy.Denied && want.Policy != nil && decided(keeping, q) == policy.Allowed {
					byDecoding++
				}
			}
		}
		t.Log(agreed, "denied only by a decoded form:", byDecoding)
		if min(agreed[policy.Allowed], agreed[policy.Denied]) < 200 || byDecoding < 10 {
			t.Error("too few pairs")
		}
	})
}

// labeled returns a set whose workload is a gateway, and has some labels with the value true.
func labeled(set *policy.Set, labels ...string) *policy.Set {
	s := *set
	s.Workload.Labels = map[string]string{gateway.ProxiesLabel: "0"}
	maps.Copy(s.Workload.Labels, set.Workload.Labels)
	for _, label := range labels {
		s.Workload.Labels[label] = "true"
	}
	return &s
}

func asIstio(set *policy.Set) *policy.Set {
	s := *set
	s.Mesh.Compat = policy.CompatIstio
	return &s
}

// respell replaces each request of a case with two randomly re-encoded variants.
func respell(c policytest.Case, r *rand.Rand) policytest.Case {
	c.Queries = slices.Repeat(c.Queries, 2)
	slashes := []string{"/", "/", "/", "%2F", "%2f", "%5C", "/%2F", "%2F/", ";a%2F", "%3Ba/", "%2F..%2F", "%252F", "/[a]/"}
	if c.Set.Workload.Labels[gateway.ProxiesLabel] == "" { // a gateway would refuse most of them
		slashes = append(slashes, "/", "//", "/.%2F", "/a%5Cb/..%2F", "/a%5C..%5C")
	}
	for i := range c.Queries {
		request := *c.Queries[i].Request
		path, query, _ := strings.Cut(request.Path, "?")
		respelled := "/"
		if r.IntN(3) > 0 {
			path = path[1:]
		}
		for _, b := range []byte(path) {
			switch {
			case b == '/':
				respelled += slashes[r.IntN(len(slashes))]
			case b != '%' && r.IntN(8) == 0:
				respelled += fmt.Sprintf("%%%02x", b)
			default:
				respelled += string([]byte{b})
			}
		}
		// Only the newest Envoy takes a segment such as ".;a" for a dot segment.
		request.Path = strings.TrimSuffix(strings.ReplaceAll(respelled, ".;", ".%3B")+"?"+query, "?")
		if !strings.Contains(request.Host, ":") && r.IntN(2) == 0 {
			request.Host += []string{":8443", ".", ".:1"}[i%3]
		}
		c.Queries[i].Request = &request
	}
	return c
}

func TestOnlyAWorkloadThatRestrictsPathsDecodesThem(t *testing.T) {
	set := func(action policy.Action, field policy.Field) *policy.Set {
		m := policy.Match{Field: field, Values: []policy.Value{policy.StringValue("/a")}}
		return &policy.Set{
			Peer: policy.PeerModes{Mode: policy.Permissive}, Mesh: policy.Mesh{Paths: policy.PathBase},
			Authorizations: []*policy.Authorization{{
				Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "a", Name: "p"},
				Action: action, Rules: []policy.Rule{{To: []policy.Clause{{m}}}},
			}},
		}
	}
	for name, s := range map[string]*policy.Set{
		"decodes at a gateway":    asIstio(labeled(set(policy.Deny, policy.FieldPath))),
		"decodes with keep-paths": labeled(set(policy.Deny, policy.FieldPath), gateway.KeepPathsLabel),
		"decodes at a sidecar":    set(policy.Deny, policy.FieldPath),
		"an allow list":           labeled(set(policy.Allow, policy.FieldPath)),
		"another denial":          labeled(set(policy.Deny, policy.FieldMethod)),
		"decodes for an audit":    set(policy.Audit, policy.FieldPath),
		"a sidecar as Istio's":    asIstio(set(policy.Deny, policy.FieldPath)),
	} {
		c := pkitest.Must(envoy.Compile(effectiveOf(t, s), envoy.Options{}))
		discovered := bytes.Contains(pkitest.Must(c.ECDS())[envoy.HTTPDecode].GetTypedConfig().GetValue(), []byte("function"))
		inline := strings.HasSuffix(c.HTTP[0].GetName(), ".lua")
		if want := strings.HasPrefix(name, "decodes"); discovered != want || inline != want {
			t.Errorf("%s: a script by ECDS: %t, and inline: %t", name, discovered, inline)
		}
	}
}
