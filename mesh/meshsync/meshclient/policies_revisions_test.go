package meshclient

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

// at returns an observed resource version for a cluster's AuthorizationPolicies.
func at(cluster string, revision uint64) *chanceryv1.PolicyReading {
	return &chanceryv1.PolicyReading{Cluster: cluster, Kind: istio.KindAuthorization, Revision: revision}
}

func of(kind string, revision uint64) *chanceryv1.PolicyReading {
	return &chanceryv1.PolicyReading{Cluster: "east", Kind: kind, Revision: revision}
}

func failing(cluster string, revision uint64) *chanceryv1.PolicyReading {
	r := at(cluster, revision)
	r.Failing = true
	return r
}

// hear delivers a policy set with the given resource versions, as a server would.
func (t *PolicyTable) hear(x *testing.T, s *policy.Set, read ...*chanceryv1.PolicyReading) {
	x.Helper()
	data, err := s.Encode()
	if err != nil {
		x.Fatal(err)
	}
	t.Take([]*chanceryv1.PolicySet{{Key: t.asked().GetKey(), Generation: s.Generation, Set: data, Readings: read}})
}

// describeNewer formats the newer resource versions and the rejections that the agent reports to the server.
func (t *PolicyTable) describeNewer() string {
	w := t.asked()
	var out []string
	for _, r := range w.GetNewer() {
		out = append(out, fmt.Sprintf("%s/%s/%d", r.GetCluster(), r.GetKind(), r.GetRevision()))
	}
	for _, r := range w.GetRejections() {
		out = append(out, r.GetWhy())
	}
	return strings.Join(out, "; ")
}

// TestOlderSetsAreRefused checks that a set with a lower resource version than the agent has seen is rejected, and
// reported to the server, if its content differs. A set with the same content, or with an equal or higher version, is
// accepted.
func TestOlderSetsAreRefused(t *testing.T) {
	var log strings.Builder
	p := newProxies()
	n := p.open("", web, &log)
	n.hear(t, setFor(web, 5, "a"), at("east", 100))
	n.hear(t, setFor(web, 6, "a", "deny"), at("east", 105))
	n.Leave()
	for range 2 {
		n.hear(t, setFor(web, 90, "a"), failing("east", 104))
		eq(t, "after an older word", p.enforced(), "[a deny]")
	}
	if told := n.describeNewer(); !strings.HasPrefix(told, "east/AuthorizationPolicy/105; ") || !strings.Contains(told, `of cluster "east" up to revision 104, but another server had reached 105`) || !strings.HasSuffix(told, "the server's watch is failing") {
		t.Errorf("the server is told %q", told)
	}
	if s := n.Status(); !s.Older || !n.Older() || s.FromCurrentServer || s.Refused.Generation != 90 || n.asked().GetAcknowledged() != 0 {
		t.Errorf("it is %+v", s)
	}
	eq(t, "times that it is logged", strings.Count(log.String(), "rejected policies"), 1)

	n.hear(t, setFor(web, 91, "a", "deny"), at("east", 104))
	eq(t, "told once it says the same, though of less", n.describeNewer(), "")
	eq(t, "said", n.Status().FromCurrentServer, true)
	n.hear(t, setFor(web, 92, "a"), at("east", 104)) // the highest version seen is still 105
	eq(t, "after an older word once more", p.enforced(), "[a deny]")
	n.Take([]*chanceryv1.PolicySet{{Key: n.asked().GetKey(), Generation: 93, Set: []byte("{")}})
	eq(t, "after what cannot be read the older word is no matter", n.Older(), false)
	n.hear(t, setFor(web, 93, "a"), at("east", 105))
	eq(t, "what is as new is taken", p.enforced(), "[a]")
	n.hear(t, setFor(web, 94, "a"), at("east", 200))
	n.hear(t, setFor(web, 95, "b"), at("east", 199))
	eq(t, "how far it was read is known of what says the same", p.enforced(), "[a]")
	n.hear(t, setFor(web, 96, "c"), at("east", 201))
	eq(t, "what is newer is taken", p.enforced(), "[c]")
}

// TestOlderIsByClusterAndKind checks that resource versions are compared separately for each cluster and kind, and only
// for kinds whose content differs. A set without versions is accepted, and so is a change to the mesh config alone.
func TestOlderIsByClusterAndKind(t *testing.T) {
	p := newProxies()
	n := p.open("", web, nil)
	n.hear(t, setFor(web, 1, "a"), at("east", 100), at("west", 50))
	n.hear(t, setFor(web, 2, "b"), at("east", 101), at("west", 49))
	eq(t, "one cluster is older", p.enforced(), "[a]")
	eq(t, "the server is told of that one", strings.SplitN(n.describeNewer(), ";", 2)[0], "west/AuthorizationPolicy/50")
	n.hear(t, setFor(web, 3, "b"), at("east", 100), at("north", 1))
	eq(t, "what both know is as new", p.enforced(), "[b]")
	n.hear(t, setFor(web, 4, "c"), at("west", 49))
	eq(t, "what was said of others stays known", p.enforced(), "[b]")
	n.hear(t, setFor(web, 5, "c")) // as from a server that reads only files
	eq(t, "without a revision it is taken", p.enforced(), "[c]")
	n.hear(t, setFor(web, 6, "d"), at("east", 99))
	eq(t, "and what was known stays known", p.enforced(), "[c]")

	n.hear(t, setFor(web, 7, "c"), at("east", 200), of(istio.KindPeer, 200), of(istio.KindRequest, 200))
	n.hear(t, setFor(web, 8, "d"), at("east", 201), of(istio.KindPeer, 60), of(istio.KindRequest, 60))
	eq(t, "kinds that say the same do not hold up others", p.enforced(), "[d]")
	peer := setFor(web, 9, "d")
	peer.Peer.Mode = policy.Strict
	n.hear(t, peer, at("east", 1), of(istio.KindPeer, 199))
	eq(t, "an older PeerAuthentication", p.set.Peer.Mode, policy.Permissive)
	n.hear(t, peer, at("east", 1), of(istio.KindPeer, 201))
	eq(t, "a newer one, though other kinds were read less far", p.set.Peer.Mode, policy.Strict)
	wrong := setFor(web, 10, "d")
	wrong.Peer.Mode = policy.Strict
	wrong.Authorizations = append(wrong.Authorizations, &policy.Authorization{Ref: policy.Ref{Kind: istio.KindRequest, Namespace: "foo", Name: "r"}, Action: policy.Deny, Target: policy.Target{Namespace: "foo"}, Broken: "it is wrong"})
	n.hear(t, wrong, at("east", 201), of(istio.KindRequest, 199))
	eq(t, "one that is not valid is of its own kind", p.enforced(), "[d]")

	mesh := setFor(web, 11, "d")
	mesh.Peer.Mode = policy.Strict
	mesh.Mesh.TrustDomains = []string{"td", "alias"}
	n.hear(t, mesh, at("east", 1), of(istio.KindPeer, 1), of(istio.KindRequest, 1))
	eq(t, "the mesh is not read there", len(p.set.Mesh.TrustDomains), 2)
	n.hear(t, setFor(web, 12, "e"), of("Other", 300), at("east", 300))
	other := setFor(web, 13, "e")
	other.Peer.Mode = policy.Strict
	n.hear(t, other, of("Other", 299))
	eq(t, "a kind that is not known may be anything", p.set.Peer.Mode, policy.Permissive)
}

// TestAlike checks that the comparison of sets ignores the order of objects, fetched JWKS and other kinds, but not
// inline JWKS.
func TestAlike(t *testing.T) {
	request := func(name, uri, keys string) *policy.RequestAuthentication {
		return &policy.RequestAuthentication{Ref: policy.Ref{Kind: istio.KindRequest, Namespace: "foo", Name: name}, Rules: []policy.JWTRule{{Issuer: "i", JWKSURI: uri, JWKS: keys}}}
	}
	with := func(generation uint64, all ...*policy.RequestAuthentication) *policy.Set {
		s := setFor(web, generation, "a", "b")
		s.Requests = all
		return s
	}
	first := with(1, request("r", "https://i/k", "1"), request("q", "", "inline"))
	swapped := with(2, request("q", "", "inline"), request("r", "https://i/k", "2"))
	slices.Reverse(swapped.Authorizations)
	for _, kind := range []string{istio.KindAuthorization, istio.KindPeer, istio.KindRequest, "Other"} {
		eq(t, kind+" in another order, with other fetched keys", alike(first, swapped, kind), true)
	}
	eq(t, "the keys that were fetched stay where they are", first.Requests[0].Rules[0].JWKS, "1")
	eq(t, "other keys in the object", alike(first, with(1, request("r", "https://i/k", "1"), request("q", "", "other")), istio.KindRequest), false)
	eq(t, "another kind", alike(first, with(1), istio.KindAuthorization), true)
}

func TestOlderPortPoliciesAreRefused(t *testing.T) {
	const kind = "MeshTLSAuthentication.policy.linkerd.io"
	served := func(generation uint64, server string, grants ...*policy.Grant) *policy.Set {
		s := setFor(web, generation, "a")
		ref := policy.Ref{Group: "policy.linkerd.io", Kind: "Server", Namespace: "foo", Name: server}
		s.Ports = []policy.PortPolicy{{Port: 80, Ref: ref, Grants: grants}}
		return s
	}
	open := &policy.Grant{Ref: policy.Default("all-unauthenticated"), Clients: policy.ClientsAll}
	var log strings.Builder
	n := newProxies().open("", web, &log)
	n.hear(t, served(5, "srv"), of(kind, 105))
	n.Leave()
	n.hear(t, served(6, "srv", open), of(kind, 104))
	eq(t, "a revoked grant returns", n.Older(), true)
	n.hear(t, setFor(web, 7, "a"), of("GRPCRoute.gateway.networking.k8s.io", 1), of(kind, 104))
	eq(t, "the Server is gone", n.Older(), true)
	istioChange := setFor(web, 8, "a", "b")
	istioChange.Ports = served(8, "srv").Ports
	n.hear(t, istioChange, of(kind, 104))
	eq(t, "only Istio's policies differ", n.Older(), false)
	n.hear(t, served(9, "srv", open), of(kind, 106))
	eq(t, "newer", n.Older(), false)

	relabeled := func(s *policy.Set) *policy.Set {
		s.Workload.Labels = map[string]string{"quarantine": "true"}
		return s
	}
	eq(t, "new labels select another Server", alike(served(1, "srv", open), relabeled(served(2, "jail")), kind), true)
	eq(t, "new labels, and more grants", alike(served(1, "srv"), relabeled(served(2, "srv", open)), kind), false)
	eq(t, "new labels, and no Server", alike(served(1, "srv"), relabeled(setFor(web, 2, "a")), kind), false)
	eq(t, "Istio's kinds ignore ports", alike(served(1, "srv"), served(2, "srv", open), istio.KindAuthorization), true)
}

// lockedLog is a log buffer that is safe to read while the table runs.
type lockedLog struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// TestOlderGrace checks that a stale set is accepted, with an error in the log, once servers with working watches have
// sent nothing newer for olderGrace, as after a restore of the API server. A stale set from a server whose watch is
// failing is never accepted.
func TestOlderGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &lockedLog{}
		p := newProxies()
		n := OpenPolicies(PolicyConfig{Workload: web, Enforcer: p, Logger: slog.New(slog.NewTextHandler(log, nil))})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- n.Run(ctx) }()
		defer func() {
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}()
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			eq(t, "enforced", p.enforced(), want)
		}
		n.hear(t, setFor(web, 1, "deny"), at("east", 300))
		n.hear(t, setFor(web, 2), failing("east", 100))
		after(3*olderGrace, "[deny]") // the server's watch is failing
		n.hear(t, setFor(web, 2), at("east", 100))
		after(olderGrace-time.Second, "[deny]")
		eq(t, "errors so far", strings.Count(log.String(), "level=ERROR"), 0)
		after(2*time.Second, "[]")
		if text := log.String(); strings.Count(text, "level=ERROR") != 1 || !strings.Contains(text, "accepting older policies") || !strings.Contains(text, "up to revision 100, but another server had reached 300") {
			t.Errorf("the log is %s", text)
		}
		eq(t, "told", n.describeNewer(), "")
		n.hear(t, setFor(web, 3, "b"), at("east", 101))
		eq(t, "its revisions count from then on", p.enforced(), "[b]")

		// A failing watch pauses the grace period, and a newer set resets it.
		n.hear(t, setFor(web, 4, "c"), at("east", 50))
		after(olderGrace/2, "[b]")
		n.hear(t, setFor(web, 4, "c"), failing("east", 50))
		after(olderGrace, "[b]")
		n.hear(t, setFor(web, 4, "c"), at("east", 50))
		after(olderGrace/2-time.Second, "[b]")
		n.hear(t, setFor(web, 5, "d"), at("east", 102))
		n.hear(t, setFor(web, 6, "e"), at("east", 50))
		after(olderGrace-time.Second, "[d]")

		// Another server gets olderMinWait to catch up. One that sends nothing has no older set.
		n.Leave()
		after(olderGrace, "[d]")
		n.hear(t, setFor(web, 7, "f"), at("east", 101))
		after(olderMinWait-time.Second, "[d]")
		after(2*time.Second, "[f]")

		// Time with servers whose watches work accumulates. Time without a server, or with one whose watch is failing,
		// does not count, whichever set that server sends.
		for _, stale := range []string{"g", "f", "g", "f"} {
			n.hear(t, setFor(web, 8, "g"), at("east", 20))
			after(olderGrace/5, "[f]")
			n.Leave()
			after(olderGrace, "[f]")
			n.hear(t, setFor(web, 9, stale), failing("east", 100))
			after(olderGrace, "[f]")
			n.Leave()
		}
		n.hear(t, setFor(web, 8, "g"), at("east", 20))
		after(olderGrace/5-time.Second, "[f]")
		after(2*time.Second, "[g]")
	})
}

// TestOlderWithOtherLabels checks that a pod whose labels have changed accepts a stale set for its new labels, unless
// the set also changes policies that do not select by label, or weakens mTLS.
func TestOlderWithOtherLabels(t *testing.T) {
	isolated := web
	isolated.Labels = map[string]string{"app": "isolated"}
	type ports = map[uint16]policy.Mode
	// The first policy and a RequestAuthentication select the workload by its labels.
	set := func(w policy.Workload, mode policy.Mode, p ports, names ...string) *policy.Set {
		s := setFor(w, 1, names...)
		s.Authorizations[0].Target.Labels = w.Labels
		s.Requests = []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: istio.KindRequest, Namespace: "foo", Name: names[0]}, Target: s.Authorizations[0].Target}}
		s.Peer = policy.PeerModes{Mode: mode, Ports: p}
		return s
	}
	const taken, refused = "[isolate namespace]", "[app namespace]"
	open := ports{80: policy.Permissive}
	for name, c := range map[string]struct {
		said *policy.Set
		want string
	}{
		"by labels alone":         {set(isolated, policy.Strict, open, "isolate", "namespace"), taken},
		"a port becomes strict":   {set(isolated, policy.Strict, nil, "isolate", "namespace"), taken},
		"a policy is missing":     {set(isolated, policy.Strict, open, "isolate"), refused},
		"a removed one is back":   {set(isolated, policy.Strict, open, "isolate", "namespace", "removed"), refused},
		"a port takes plain text": {set(isolated, policy.Strict, ports{81: policy.Disable}, "isolate", "namespace"), refused},
		"all take plain text":     {set(isolated, policy.Permissive, nil, "isolate", "namespace"), refused},
	} {
		p := newProxies()
		n := p.open("", web, nil)
		n.hear(t, set(web, policy.Strict, open, "app", "namespace"), at("east", 100), of(istio.KindPeer, 100), of(istio.KindRequest, 100))
		n.SetWorkload(isolated)
		n.hear(t, c.said, at("east", 99), of(istio.KindPeer, 99), of(istio.KindRequest, 99))
		eq(t, name, p.enforced(), c.want)
		eq(t, name+", as older", n.Older(), c.want == refused)
	}
}

// TestOlderOverRestarts checks that resource versions are cached with the policies and still reject stale sets after a
// restart. A file without versions, from an older agent, loads; one with invalid versions does not.
func TestOlderOverRestarts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "policies")
	p := newProxies()
	n := p.open(file, web, nil)
	n.hear(t, setFor(web, 1, "deny"), at("east", 300), at("west", 7))
	n.save()
	n.hear(t, setFor(web, 2, "deny"), at("east", 400))
	n.save() // only the resource version changed
	p = newProxies()
	n = p.open(file, web, nil)
	n.hear(t, setFor(web, 1), at("east", 399))
	eq(t, "after a restart", p.enforced(), "[deny]")
	n.hear(t, setFor(web, 1), at("west", 6))
	eq(t, "of another cluster", p.enforced(), "[deny]")
	n.hear(t, setFor(web, 1), at("east", 400), at("west", 7))
	eq(t, "what is as new", p.enforced(), "[]")

	data, err := setFor(web, 1, "old").Encode()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ readings, want string }{
		{``, "[old]"},
		{`,"readings":[{"cluster":"east","kind":"K","revision":5}]`, "[old]"},
		{`,"readings":[{"cluster":"","kind":"K","revision":5}]`, "nothing is known"},
		{`,"readings":[{"cluster":"east","kind":"K","revision":-5}]`, "nothing is known"},
		{`,"readings":[{"cluster":"east","kind":"K","revision":5},{"cluster":"east","kind":"K","revision":6}]`, "nothing is known"},
	} {
		if err := os.WriteFile(file, fmt.Appendf(nil, `{"format":1,"set":%s%s}`, data, c.readings), 0o600); err != nil {
			t.Fatal(err)
		}
		p := newProxies()
		p.open(file, web, nil)
		eq(t, "with"+c.readings, p.enforced(), c.want)
	}
}

// TestResourceVersionsAreBounded checks that a set with too many, duplicate or malformed resource versions is rejected,
// and that the agent remembers at most maxResourceVersions versions.
func TestResourceVersionsAreBounded(t *testing.T) {
	p := newProxies()
	n := p.open("", web, nil)
	many := func(from, count int) (all []*chanceryv1.PolicyReading) {
		for i := range count {
			all = append(all, at(fmt.Sprint("c", from+i), 1))
		}
		return all
	}
	n.hear(t, setFor(web, 1, "a"), many(0, maxResourceVersions)...)
	for name, wrong := range map[string][]*chanceryv1.PolicyReading{
		"too many":   many(0, maxResourceVersions+1),
		"twice":      {at("east", 1), at("east", 2)},
		"no name":    {at("", 1)},
		"long name":  {at(strings.Repeat("x", maxCluster+1), 1)},
		"no kind":    {of("", 1)},
		"a long one": {of(strings.Repeat("x", maxKind+1), 1)},
	} {
		n.hear(t, setFor(web, 2, "b"), wrong...)
		eq(t, name, p.enforced(), "[a]")
	}
	n.hear(t, setFor(web, 3, "b"), many(maxResourceVersions, maxResourceVersions)...)
	eq(t, "others", p.enforced(), "[b]")
	eq(t, "how much is known", len(n.known), maxResourceVersions)
}
