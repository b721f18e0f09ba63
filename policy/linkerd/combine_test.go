package linkerd_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

func TestOwnersAndSeveralAuthentications(t *testing.T) {
	owned := func(w *podScenario, kind string) {
		w.pod(fmt.Sprintf("{metadata: {ownerReferences: [{kind: %s, name: web, controller: true}]}}", kind))
	}
	runRows(t, []row{
		{"DaemonSets and Jobs", linkerd.Config{ExtendedTargets: true}, func(w *podScenario) {
			daemons := w.apply(authorize("a", "{group: apps, kind: DaemonSet, name: web}", byProm))
			w.apply(authorize("b", "{group: batch, kind: Job, name: web}", byWeb),
				authorize("c", "{group: batch, kind: Job, name: other}"))
			w.expect("U", "")
			owned(w, "DaemonSet")
			w.expect("M", "W U")
			if s := w.status(daemons); s.Attached != 1 || len(s.Unresolved) > 0 {
				w.Errorf("status %+v", s)
			}
			owned(w, "Job")
			w.expect("W", "M U")
		}},
		{name: "identities", run: func(w *podScenario) {
			w.apply(srv, anyone, identities("tls", `"*.emoji`+local+`", "*.west.example.com", spiffe://root.test/vm1`),
				identities("some", `web.emoji`+local+`, prom.viz`+local+`, "*.example.com"`),
				authorize("ap", toSrv, byTLS, byAnyone, ref("MeshTLSAuthentication", "some")))
			w.expect("W G", "M S U notemoji foreign")
			w.emits(func() { w.apply(identities("some", "spiffe://root.test/vm1")) })
			w.expect("S", "M W G U vm10")
		}},
		{name: "networks", run: func(w *podScenario) {
			w.apply(srv, networks("net", "{cidr: 10.0.0.0/8, except: [10.1.0.5]}"),
				networks("other", "{cidr: 10.1.0.0/16, except: [10.1.0.7]}, {cidr: 8.0.0.0/8}"),
				authorize("ap", toSrv, byNet, ref("NetworkAuthentication", "other")))
			w.expect("W S", "M U G X")
		}},
		{name: "nothing in common", run: func(w *podScenario) {
			w.apply(srv, networks("net", "{cidr: 10.0.0.0/8}"), networks("other", "{cidr: 8.0.0.0/8}"))
			for _, required := range [][]string{{byNet, ref("NetworkAuthentication", "other")}, {byWeb, byProm}} {
				w.mentions(w.status(w.apply(authorize("ap", toSrv, required...))).Warnings, "no client satisfies")
				w.expect("", everyone)
			}
		}},
	})
}

// Whether a SPIFFE ID is a service account's depends on the trust domains, which a migration changes.
func TestCombinedIDsFollowTheTrustDomains(t *testing.T) {
	w := newPodScenario(t, nil, linkerd.Config{})
	w.apply(srv, identities("tls", "spiffe://root.test/ns/emoji/sa/web"), authorize("ap", toSrv, byTLS, byWeb))
	w.expect("", "foreign W")
	w.emits(func() { w.attacher.SetMesh(policy.Mesh{TrustDomains: []string{"cluster.local", "root.test"}}) })
	w.expect("foreign", "M")
}

func TestSeveralAuthenticationsAdmitWhatEachAdmits(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	some := func(from ...string) string {
		return from[random.IntN(len(from))] + ", " + from[random.IntN(len(from))]
	}
	outcomes := map[bool]int{}
	for range 200 {
		w := newPodScenario(t, nil, linkerd.Config{})
		w.apply(srv)
		var required []string
		for i := range 2 + random.IntN(3) {
			name := fmt.Sprint("n", i)
			if random.IntN(2) == 0 {
				w.apply(networks(name, some("{cidr: 0.0.0.0/0, except: [10.1.0.0/16]}", "{cidr: 10.1.0.4/31}",
					"{cidr: '::/0'}", "{cidr: 10.0.0.0/8, except: [10.1.0.6/31]}", "{cidr: 10.1.0.0/24}")))
				required = append(required, ref("NetworkAuthentication", name))
				continue
			}
			w.apply(identities(name, some(`"*"`, `"*.local"`, `"*.emoji`+local+`"`, "web.emoji"+local, "prom.viz"+local,
				`"*.example.com"`, `"*.west.example.com"`, "spiffe://root.test/vm1",
				"spiffe://cluster.local/ns/emoji/sa/web", "spiffe://root.test/ns/emoji/sa/web")))
			required = append(required, ref("MeshTLSAuthentication", name))
		}
		with := func(required ...string) *policy.Effective {
			w.apply(authorize("ap", toSrv, required...))
			return w.effective(w.set())
		}
		var each []*policy.Effective
		for _, r := range required {
			each = append(each, with(r))
		}
		all := with(required...)
		for _, forms := range clients {
			for _, c := range forms {
				q := w.query(c, "")
				want := true
				for _, e := range each {
					want = want && e.Decide(q).Outcome == policy.Allowed
				}
				if outcomes[want]++; (all.Decide(q).Outcome == policy.Allowed) != want {
					t.Fatalf("%v should be allowed: %t; the grants are %+v", c, want, all.Set().Port(8080).Grants)
				}
			}
		}
	}
	if outcomes[true] < 400 || outcomes[false] < 400 {
		t.Errorf("too few of one outcome: %v", outcomes)
	}
}

func TestCombiningIsLimited(t *testing.T) {
	w := newPodScenario(t, nil, linkerd.Config{})
	list := "{cidr: 10.1.0.5}"
	for i := range 399 {
		list += fmt.Sprintf(", {cidr: 'fd00::%x'}", i)
	}
	w.apply(srv, networks("net", list), networks("other", strings.Replace(list, "10.1.0.5", "10.1.0.0/16", 1)),
		authorize("a", toSrv, byNet, ref("NetworkAuthentication", "other")), authorize("c", toSrv, byWeb))
	over := w.apply(authorize("b", toSrv, ref("NetworkAuthentication", "other"), ref("NetworkAuthentication", "other")))
	w.mentions(w.status(over).Unresolved, "comparisons")
	w.expect("M W", "U")
}
