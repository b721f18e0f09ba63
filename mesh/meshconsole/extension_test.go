package meshconsole

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/policy/parse"
)

func TestTheMeshFollowsTheCAInTheNavigation(t *testing.T) {
	body := browse(t, (&fakeReplica{Name: "a"}).serve(t))("graph")
	got := strings.Join(consoletest.Matches(`<a href="\./\w*" (?:aria-current="page")?>([\w ]+)</a>`, body), ", ")
	const want = "Overview, Authority, Rotation, Nodes, Identities, Refusals, Mesh, Access, Namespaces, Graph, Global Services"
	if got != want {
		t.Errorf("the navigation and the tabs are %s; want %s", got, want)
	}
}

func TestOnlyViewerRPCsAreCalled(t *testing.T) {
	r := &fakeReplica{Name: "a"}
	get := browse(t, r.serve(t))
	for _, p := range Extension().Pages {
		get(p.Path+"?name=a/b", "</html>")
		get(p.Path+"?name=/web&q=/web", "</html>")
	}
	called := r.ViewerCalls(t)
	for _, method := range []string{chanceryv1.Admin_ExportPolicies_FullMethodName, chanceryv1.Mesh_GetMeshStatus_FullMethodName} {
		if !slices.Contains(called, method) {
			t.Errorf("%s was not called", method)
		}
	}
}

func TestAnOversizedSearchIsTheClientsError(t *testing.T) {
	replica := &fakeReplica{Name: "a"}
	browser := signIn(t, replica.serve(t))
	for _, page := range []string{"access"} {
		for size, want := range map[int]int{1024: http.StatusOK, 1025: http.StatusBadRequest} {
			if w := browser.Get(page + "?q=" + strings.Repeat("a", size)); w.Code != want {
				t.Errorf("%s, a search of %d bytes: status %d, want %d", page, size, w.Code, want)
			}
		}
	}
}

func TestTruncatedExportIsMarked(t *testing.T) {
	for pods, want := range map[int]int{parse.MaxExportedPods - 1: 0, parse.MaxExportedPods: 1} {
		// A cursor beyond the end makes the page ask twice.
		body := browse(t, (&fakeReplica{Name: "a", pods: webPods(pods)}).serve(t))("access?after=z", "shop/web")
		if got := strings.Count(body, "Workloads may be missing"); got != want {
			t.Errorf("with %d pods, the page has %d warnings; want %d", pods, got, want)
		}
	}
}

// Pages share parsed objects, so the race detector also checks that none changes them.
func TestConcurrentPagesAgree(t *testing.T) {
	r := &fakeReplica{Name: "a", pods: webPods(1)}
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
