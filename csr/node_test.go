package csr_test

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube/names"
)

const ztunnelURI = "spiffe://cluster.local/ns/istio-system/sa/ztunnel"

// nodeCluster supports node agents. The pod uid-web has the registration backupURI, and the annotations of uid-db cannot
// be read.
type nodeCluster struct{ *podCluster }

func withNodeAgents(w *endpoint, c *csr.Config) {
	c.Clusters = map[string]csr.ClusterConfig{"Kubernetes": {Cluster: nodeCluster{w.pods}}}
}

func (n nodeCluster) CheckNodeAgent(c csr.Caller) error {
	return n.OnNode(context.Background(), c, c.Namespace, c.ServiceAccount)
}

func (n nodeCluster) PodOnNode(_ context.Context, c csr.Caller, namespace, account, uid string) error {
	if _, ok := n.find(func(x pod) bool { return x == pod{uid, namespace, account, c.Node} }); !ok {
		return &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonNotOnNode}
	}
	return n.CheckNodeAgent(c)
}

func (nodeCluster) NodePods(csr.Caller) (*chanceryv1.NodePods, <-chan struct{}) { return nil, nil }

func (n nodeCluster) PodRegistration(_ csr.Caller, uid, path string) (namespace, account string, _ csr.Terms, _ error) {
	x, ok := n.find(func(x pod) bool { return x.uid == uid })
	if !ok || td.URI()+path != backupURI {
		return "", "", csr.Terms{}, &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonRegistration}
	}
	return x.namespace, x.account, csr.Terms{}, nil
}

func (n nodeCluster) PodChoices(_ context.Context, _, _, _ string, hash []byte) (names.PodAnnotations, error) {
	if string(hash) == string(csr.PodHash(n.name, "uid-db")) {
		return names.PodAnnotations{}, &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonPodUnknown}
	}
	return names.PodAnnotations{}, nil
}

func TestANodeAgentGetsOnlyTheIdentitiesOfItsNodesPods(t *testing.T) {
	const registered, farURI = syncwire.PodRegistration, "spiffe://cluster.local/ns/foo/sa/far"
	var r revoking
	w := newEndpoint(t, withNodeAgents, r.in)
	agent, web := bearer(ztunnel()), bearer(token(claims{uid: "uid-web"}))
	for _, c := range []struct {
		call                                 call
		registration, id, pod, revoked, want string
	}{
		{agent, "", webURI, "uid-web", "", webURI},
		{agent, "", dbURI, "uid-web", "", csr.ReasonNotOnNode},
		{agent, "", farURI, "uid-far", "", csr.ReasonNotOnNode},
		{web, "", ztunnelURI, "uid-zt", "", csr.ReasonNotNodeAgent},
		{agent, "", "spiffe://cluster.local/chancery/server", "uid-web", "", csr.ReasonIdentity},
		{agent, "", backupURI, "uid-web", "", csr.ReasonIdentity},
		{agent, "", dbURI, "uid-db", "", csr.ReasonPodUnknown},

		{agent, registered, backupURI, "uid-web", "", backupURI},
		{agent, registered, hostURI, "uid-web", "", csr.ReasonRegistration},
		{agent, registered, "spiffe://other/jobs/nightly/backup", "uid-web", "", csr.ReasonIdentity},
		{agent, registered, backupURI, "uid-far", "", csr.ReasonNotOnNode},
		{agent, registered, backupURI, "uid-web", webURI, csr.ReasonRevoked},
	} {
		r.set.Store(revocation.NewSet([]string{c.revoked}, nil, true))
		if got := w.issuedOrReason(c.call, c.registration, c.id, c.pod); got != c.want {
			t.Errorf("registration %q, ID %s, pod %s: got %s, want %s", c.registration, c.id, c.pod, got, c.want)
		}
	}
}

func TestAClusterThatOnlyVerifiesTokensServesNoNodeAgentOrLinkerdProxy(t *testing.T) {
	w := newEndpoint(t, func(w *endpoint, c *csr.Config) {
		c.Clusters["Kubernetes"] = csr.ClusterConfig{Cluster: struct{ csr.Cluster }{w.pods}}
	})
	for registration, id := range map[string]string{"": webURI, syncwire.PodRegistration: backupURI} {
		if got := w.issuedOrReason(bearer(ztunnel()), registration, id, "uid-web"); got != csr.ReasonNoPodWatch {
			t.Errorf("%s: got %s", id, got)
		}
	}
	service := w.service.NodeStream("wds", "test.Nodes", "Watch", closeAtOnce)
	wantReason(t, serveStream(incoming(t, bearer(ztunnel())), service), csr.ReasonNoPodWatch)
	if _, err := csr.NewLinkerdServer(w.service, nil, csr.LinkerdConfig{Cluster: "Kubernetes"}); err == nil {
		t.Error("Linkerd's proxies are served")
	}
}

// An agent or a machine may be revoked after its call was authenticated, while the request waits in the queue.
func TestACallerThatIsRevokedDuringItsCallGetsNoOtherIdentity(t *testing.T) {
	for id, c := range map[string]struct {
		call              call
		registration, pod string
	}{ztunnelURI: {bearer(ztunnel()), "", "uid-web"}, hostURI: {asHost, "web", ""}} {
		var r revoking
		w := newEndpoint(t, withNodeAgents, withRegisteredHost, r.in)
		request := askNative(webURI)
		request.Registration, request.PodUid = c.registration, c.pod
		response := w.service.IssueAfter(incoming(t, c.call), request,
			func() { r.set.Store(revocation.NewSet([]string{id}, nil, true)) })
		if got := response.GetResults()[0].GetRefusal().GetReason(); got != csr.ReasonRevoked {
			t.Errorf("%s: got %q", id, got)
		}
	}
}
