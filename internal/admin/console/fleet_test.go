package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
	"github.com/chancery-project/chancery/internal/policy/frontend"
	roles "github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/policy"
)

// The address replicas://A,B reaches the listed servers. The one named "gone" cannot be dialed.
func init() {
	adminclient.Register("replicas", func(_ context.Context, address string) (all []adminclient.Target, _ error) {
		for name := range strings.SplitSeq(strings.TrimPrefix(address, "replicas://"), ",") {
			all = append(all, adminclient.Target{Name: name, Dial: func(context.Context) (*adminclient.Conn, error) {
				if name == "gone" {
					return nil, errors.New("gone refused the connection")
				}
				return adminclient.NewConn(name, name, grpc.WithTransportCredentials(insecure.NewCredentials()))
			}})
		}
		return all, nil
	})
}

// fakeReplica is one of the replicas a, b and c. test/console uses a real server.
type fakeReplica struct {
	chanceryv1.UnimplementedAdminServer
	inspectionv1.UnimplementedInspectionServer
	name, notReady string
	identities     []*inspectionv1.IdentityInUse // nil fails the call
	pods           int                           // in the policy export
	objects        [][]byte                      // likewise
	called         sync.Map
}

func (r *fakeReplica) GetStatus(context.Context, *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	return &chanceryv1.GetStatusResponse{Time: timestamppb.Now(), TrustDomain: "example.org", NotReady: r.notReady,
		Policies: new(chanceryv1.GetStatusResponse_Policies),
		Store: &chanceryv1.GetStatusResponse_Store{Replica: r.name, Driver: "b", Replicas: []*chanceryv1.Replica{
			{Name: "a"}, {Name: "b"}, {Name: "c"}, {Name: "dead", DeclaredDead: timestamppb.Now()},
		}}}, nil
}

func (r *fakeReplica) GetRotation(context.Context, *chanceryv1.GetRotationRequest) (*chanceryv1.RotationStatus, error) {
	return &chanceryv1.RotationStatus{Former: []*chanceryv1.FormerUse{{Who: "<b>old</b>", Count: 2}},
		Rotation: &chanceryv1.Rotation{Id: "of-" + r.name, FromDomain: "old", ToDomain: "new", Phase: "issue",
			Paused: timestamppb.Now(), Trouble: "<b>failed</b>",
			Overrides: []*chanceryv1.RotationOverride{{Because: "<b>late</b>\u202e"}},
			Gates:     []*chanceryv1.Gate{{Name: "consumers", Waiting: []string{"pod a/b-1: <b>slow</b>"}}}}}, nil
}

func (r *fakeReplica) ListIdentities(
	context.Context, *inspectionv1.ListIdentitiesRequest,
) (*inspectionv1.ListIdentitiesResponse, error) {
	if r.identities == nil {
		return nil, status.Error(codes.Unavailable, "overloaded")
	}
	return &inspectionv1.ListIdentitiesResponse{Replica: r.name, Identities: r.identities}, nil
}

func (r *fakeReplica) ExportPolicies(
	context.Context, *chanceryv1.ExportPoliciesRequest,
) (*chanceryv1.ExportPoliciesResponse, error) {
	mesh, err := json.Marshal(policy.Mesh{TrustDomains: []string{"example.org"}})
	pod, podErr := json.Marshal(policy.Workload{Namespace: "shop", Name: "web", ServiceAccount: "web"})
	return &chanceryv1.ExportPoliciesResponse{
		Mesh: mesh, Objects: r.objects, Workloads: slices.Repeat([][]byte{pod}, r.pods),
	}, errors.Join(err, podErr)
}

func (r *fakeReplica) serve(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
		r.called.Store(info.FullMethodName, true)
		return ctx, nil
	}))
	chanceryv1.RegisterAdminServer(g, r)
	inspectionv1.RegisterInspectionServer(g, r)
	go g.Serve(l)
	t.Cleanup(g.Stop)
	return l.Addr().String()
}

// browse returns a function that fetches a page from a console for the servers.
func browse(t *testing.T, servers ...string) func(page string, want ...string) string {
	c, _ := newConsole(t)
	c.servers.address = "replicas://" + strings.Join(servers, ",")
	cookie := request(c, c.URL()).Result().Cookies()[0]
	return func(page string, want ...string) string {
		t.Helper()
		body := request(c, c.session.origin+cookie.Path+page, func(r *http.Request) { r.AddCookie(cookie) }).Body.String()
		for _, w := range want {
			if !strings.Contains(body, w) {
				t.Errorf("page %q lacks %q:\n%s", page, w, body)
			}
		}
		return body
	}
}

func inUse(pod string, serial byte, left time.Duration) *inspectionv1.IdentityInUse {
	return &inspectionv1.IdentityInUse{SpiffeId: "spiffe://example.org/web", Pod: pod, Serial: []byte{0xab, serial},
		NotAfter: timestamppb.New(time.Now().Add(left))}
}

func TestReplicasAreMerged(t *testing.T) {
	a := &fakeReplica{name: "a", notReady: "its key is missing",
		identities: []*inspectionv1.IdentityInUse{inUse("x/moved", 1, time.Minute), inUse("x/one", 2, time.Hour)}}
	b := &fakeReplica{name: "b",
		identities: []*inspectionv1.IdentityInUse{inUse("x/moved", 3, time.Hour), inUse("x/two", 4, time.Hour)}}
	get := browse(t, a.serve(t), "gone", b.serve(t))
	get("", "its key is missing", "<br>on a</div>", "missing: c.", "gone refused the connection",
		"the health of the agents of replica a: its version does not report them")
	if body := get("identities", "1–3 of 3", "ab03"); strings.Contains(body, "ab01") {
		t.Error("a certificate that was renewed at another replica is still listed")
	}
	get("rotation", "of-b") // the leader's

	failing := &fakeReplica{name: "c"}
	get = browse(t, b.serve(t), failing.serve(t))
	get("identities", "1–2 of 2", "Replica c did not answer: overloaded")
	get("refusals", "too old for this page")
}

func TestTruncatedExportIsMarked(t *testing.T) {
	for _, pods := range []int{frontend.MaxExportedPods - 1, frontend.MaxExportedPods} {
		body := browse(t, (&fakeReplica{name: "a", pods: pods}).serve(t))("access", "shop/web")
		if marked := strings.Contains(body, "Workloads may be missing"); marked != (pods == frontend.MaxExportedPods) {
			t.Errorf("with %d pods, the page is marked as incomplete: %t", pods, marked)
		}
	}
}

// Pages share parsed objects, so the race detector also checks that none changes them.
func TestConcurrentPagesAgree(t *testing.T) {
	r := &fakeReplica{name: "a", pods: 1}
	for _, o := range [][3]string{
		{"security.istio.io/v1", "AuthorizationPolicy", `{"rules": [{"from": [{"source": {"namespaces": ["z", "a"]}}]}]}`},
		{"policy.linkerd.io/v1beta3", "Server", `{"podSelector": {}, "port": 80}`},
		{"policy.linkerd.io/v1beta1", "ServerAuthorization",
			`{"server": {"name": "open"}, "client": {"meshTLS": {"identities": ["*"]}}}`},
	} {
		r.objects = append(r.objects, fmt.Appendf(nil,
			`{"apiVersion": %q, "kind": %q, "metadata": {"namespace": "shop", "name": "open"}, "spec": %s}`, o[0], o[1], o[2]))
	}
	get := browse(t, r.serve(t))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			get("access", "1 authorization", "port policies")
			get("workload?name=shop/web&from=a/web", "shop/open")
		})
	}
	wg.Wait()
}

func TestRotationTextStaysText(t *testing.T) {
	body := browse(t, (&fakeReplica{name: "a"}).serve(t))("rotation", "from old to new", "cannot finish while paused",
		`href="./pod?name=a%2fb-1"`, "&lt;b&gt;slow", "&lt;b&gt;failed", "&lt;b&gt;old", "late&lt;/b&gt;\uFFFD")
	if strings.Contains(body, "<b>") {
		t.Errorf("markup was not escaped:\n%s", body)
	}
}

func TestOnlyViewerRPCsAreCalled(t *testing.T) {
	r := &fakeReplica{name: "a"}
	get := browse(t, r.serve(t))
	for _, p := range pages {
		get(p.Path+"?name=a/b", "</html>")
	}
	n := 0
	for method := range r.called.Range {
		n++
		if role, _ := roles.RoleFor(method.(string)); role != roles.Viewer {
			t.Errorf("the console calls %s, which needs the role %v", method, role)
		}
	}
	if n < 7 {
		t.Errorf("only %d RPCs were called", n)
	}
}

func TestPagination(t *testing.T) {
	r := &fakeReplica{name: "a"}
	for i := range 120 {
		r.identities = append(r.identities, inUse("x/web", byte(i), time.Duration(200-i)*time.Hour))
	}
	get := browse(t, r.serve(t))
	get("identities?q=web", "1–50 of 120", `rel="next" href="./identities?page=2&amp;q=web"`)
	get("identities?page=99", "101–120 of 120", `rel="prev" href="./identities?page=2"`)
	get("identities?page=-1&sort=expiry&expires=nonsense", "1–50 of 120", "ab77")
	get("identities?q=nothing", "No certificate matches")
}

func TestEachBarListsWhatItCounts(t *testing.T) {
	now := time.Now()
	for _, longest := range []time.Duration{0, time.Second, time.Minute, day, day + 1, 90 * day, 20 * 365 * day} {
		all := []identity{{Expires: now.Add(-time.Second)}}
		for i := range time.Duration(25) {
			all = append(all, identity{Expires: now.Add(longest / 24 * i)})
		}
		total := 0
		for _, b := range newHistogram(all, now, nil).Bars {
			u, _ := url.Parse(b.Link)
			listed := 0
			for _, x := range all {
				if rangeOf(u.Query().Get("expires")).contains(x.Expires.Sub(now)) {
					listed++
				}
			}
			if total += b.Count; listed != b.Count {
				t.Errorf("up to %s: bar %s counts %d and lists %d", longest, b.End(), b.Count, listed)
			}
		}
		if total != len(all) {
			t.Errorf("up to %s: the bars count %d of %d", longest, total, len(all))
		}
	}
}
