package kuma

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

// compileIn compiles the objects of z0 and z1, in that order, for the proxies of a cluster or, with "", of all.
func compileIn(t *testing.T, cluster string, isolated bool, z0, z1 string) *Mesh {
	in := Input{Config: Config{Mode: Enforce}, TrustDomains: []string{"td"}, Cluster: cluster, Isolated: isolated}
	for i, text := range []string{z0, z1} {
		for _, o := range parse(t, text) {
			o.Cluster = fmt.Sprint("z", i)
			if o.Errors != nil {
				t.Fatal(text, o.Errors)
			}
			in.Objects = append(in.Objects, o)
		}
	}
	return Compile(in)
}

// reach returns the pairs of a client and a backend's address that a Mesh allows.
func reach(m *Mesh) map[string]bool {
	all := map[string]bool{}
	for _, d := range m.Destinations {
		for _, c := range []mesh.Client{client("a", "web"), client("a", "api"), client("b", "web", "team", "x")} {
			for _, e := range d.For(c).Ports[0].Endpoints {
				all[c.Namespace+"/"+c.ServiceAccount+" "+d.Name+" "+e.Address] = true
			}
		}
	}
	return all
}

func TestInvariant13NoClusterWidensAnothersAccess(t *testing.T) {
	restricted := 0
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
		permissions := func() (text string) {
			for _, name := range []string{"p", pick("q", "r")}[:r.IntN(3)] {
				who := pick(id("Exact", "td/ns/a/sa/web"), id("Prefix", "td/ns/a"), id("Prefix", "td"))
				from := func() string {
					return fmt.Sprintf("{targetRef: {%s}, default: {action: %s}}",
						pick("kind: Mesh", "kind: MeshSubset, tags: {team: x}", "kind: MeshService, name: web_a_svc"),
						pick("Allow", "Allow", "Deny"))
				}
				text += pick(
					tp(name, 1+r.IntN(9), pick("S: *", "S: web_a_svc", "team: x"), pick("S: *", "S: httpbin")),
					mtp(name, rules(pick("allow", "allow", "deny")+": ["+who+"]")),
					mtp(name, "targetRef: {kind: Mesh}, from: ["+from()+", "+from()+"]"))
			}
			return text
		}
		own := httpbin + permissions()
		other := pick(httpbin, es("rival", "S: httpbin"), strings.Replace(httpbin, ".example", ".invalid", 1), "") + permissions()
		story := fmt.Sprintf("seed %d\nown:\n%s\nother:\n%s", seed, own, other)
		alone := reach(compileIn(t, "", false, "", own))
		m := compileIn(t, "z1", false, other, own)
		if got := reach(compileIn(t, "z1", true, other, own)); fmt.Sprint(got) != fmt.Sprint(alone) {
			t.Fatalf("isolated: %v\nalone: %v\n%s", got, alone, story)
		}
		before := reach(compileIn(t, "", false, other, own))
		for pair := range reach(m) {
			if !alone[pair] || (!before[pair] && len(m.Conflicts) == 0) {
				t.Fatalf("%s is allowed; alone: %t, before the upgrade: %t\n%s", pair, alone[pair], before[pair], story)
			}
		}
		if len(reach(m)) < len(alone) {
			if restricted++; len(m.Inherited) == 0 {
				t.Fatalf("a restriction is inherited without a report\n%s", story)
			}
		}
		// A cluster without objects keeps what it had, and one with a copy of the other's has nothing to report.
		if got, want := reach(compileIn(t, "z1", false, own, "")), alone; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("without objects: %v\nwant %v\n%s", got, want, story)
		}
		if m := compileIn(t, "z1", false, own, own); fmt.Sprint(reach(m)) != fmt.Sprint(alone) ||
			len(m.Conflicts)+len(m.Inherited) > 0 {
			t.Fatalf("with a copy: %v %q %q\n%s", reach(m), m.Conflicts, m.Inherited, story)
		}
	}
	if restricted < 10 {
		t.Errorf("only %d cases inherited a restriction", restricted)
	}
}

func TestAnotherClustersDenialLeavesOtherClientsAlone(t *testing.T) {
	own := httpbin + mtp("own", rules("allow: ["+id("Prefix", "td/ns/a")+"]"))
	other := mtp("other", rules("deny: ["+id("Exact", "td/ns/a/sa/api")+"], allow: ["+id("Prefix", "td")+"]"))
	visible(t, compileIn(t, "z1", false, other, own), "web", client("a", "web"), client("a", "api"), client("b", "x"))
}
