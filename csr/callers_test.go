package csr_test

import (
	"context"
	"testing"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/identity"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAClusterWithItsOwnCAGetsNoSVIDs(t *testing.T) {
	w := newEndpoint(t, func(w *endpoint, c *csr.Config) {
		c.Clusters["Kubernetes"] = csr.ClusterConfig{Cluster: w.pods, DownstreamAccount: "foo/web"}
	})
	web, db := bearer(token(claims{uid: "uid-web"})), bearer(token(claims{account: "db", uid: "uid-db"}))
	for _, c := range []call{web, db, shows(w.svid(webURI, freshPod("uid-web")))} {
		if got := w.issuedOrReason(c, "", "", ""); got != csr.ReasonCluster {
			t.Errorf("got %s", got)
		}
	}
	conn, _ := w.dialLinkerd(nil)
	request := certifyRequest(claims{uid: "uid-web"}, webName, newKey())
	_, err := identity.NewIdentityClient(conn).Certify(t.Context(), request)
	wantReason(t, err, csr.ReasonCluster)

	grants := map[trust.ID]csr.DownstreamGrant{must(trust.ParseID(webURI)): {}, must(trust.ParseID(dbURI)): {}}
	follow := csr.FollowService(w.service, csr.DownstreamConfig{Domain: td, Grants: grants}, closeAtOnce)
	wantReason(t, serveStream(incoming(t, web), follow), "")
	wantReason(t, serveStream(incoming(t, db), follow), csr.ReasonCluster)
}

func TestAnSVIDOfAnotherCAUnderTheRootRenewsNothing(t *testing.T) {
	for own, want := range map[bool]string{true: webURI, false: csr.ReasonSVID} {
		w := newEndpoint(t, withPods, func(_ *endpoint, c *csr.Config) {
			distributor(c).ForeignIssuer = !own
		})
		if got := w.issuedOrReason(shows(w.svid(webURI, freshPod("uid-web"))), "", "", ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// A final denial would keep the caller from trying another replica.
func TestAReplicaWithAWrongClockJudgesNoToken(t *testing.T) {
	w := newEndpoint(t, withNodeAgents, func(_ *endpoint, c *csr.Config) {
		standIn(c).Issuer = func() (*ca.Issuer, error) { return nil, clock.ErrWrong }
	})
	service := w.service.NodeStream("wds", "test.Nodes", "Watch", closeAtOnce)
	wantReason(t, serveStream(incoming(t, bearer(token(claims{expires: -time.Hour}))), service), csr.ReasonNotReady)
}

// evictedHost accepts no token.
type evictedHost struct{ registeredHost }

func (evictedHost) Authenticate(context.Context, string) (csr.Caller, error) {
	return csr.Caller{}, &csr.Denial{Code: codes.Unauthenticated, Reason: csr.ReasonMachineUnknown}
}

func TestAMachineNeedsAValidToken(t *testing.T) {
	w := newEndpoint(t, withRegisteredHost, func(_ *endpoint, c *csr.Config) { c.Machines = evictedHost{} })
	for want, c := range map[string]call{
		csr.ReasonMachineUnknown: asHost,
		csr.ReasonNoCredential:   shows(w.svid(webURI, nil), "clusterid", csr.MachineCluster),
	} {
		if got := w.issuedOrReason(c, "", "", ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestARefusedEnrollmentGetsItsReason(t *testing.T) {
	service := newEndpoint(t).service.EnrollmentService(func(context.Context, *csr.EnrollCall) (proto.Message, *csr.Denial) {
		return nil, &csr.Denial{Code: codes.Unauthenticated, Reason: csr.ReasonJoinToken}
	})
	wantReason(t, serveStream(t.Context(), service), csr.ReasonJoinToken)
}

func TestNoTrialCertificateWithoutASuccessor(t *testing.T) {
	request := askNative("")
	request.Trial = true
	got := must(newEndpoint(t).native(bearer(token(claims{})), request)).GetResults()[0]
	if got.GetRefusal().GetReason() != "NO_TRIAL" {
		t.Errorf("got %v", got)
	}
}

// namedHost gives each registration a DNS name. It reserves ca.example.org, and does not know the names of pods.
type namedHost struct {
	registeredHost
	name string
}

func (h namedHost) Terms(string) (csr.Terms, bool) {
	return csr.Terms{DNSNames: []string{h.name}}, true
}
func (namedHost) PodsChanged() <-chan struct{} { return nil }

func (namedHost) Check(dns []string, _ string) *csr.Denial {
	return map[string]*csr.Denial{"ca.example.org": {Code: codes.PermissionDenied, Reason: csr.ReasonNameReserved}}[dns[0]]
}

func (namedHost) OfPod(string, []byte) (dns []string, omitted, failure *csr.Denial) {
	return nil, nil, &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonNamesUnavailable}
}

func TestInvariant2DNSNamesAreCheckedForEachCertificate(t *testing.T) {
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.ExcludedDNSDomains = []string{"example.net"} })
	issuer := pkitest.New(t, "issuer", root)
	for _, c := range []struct {
		call       call
		name, want string
		names      csr.Names
	}{
		{asHost, "web.example.org", "", namedHost{}},
		{asHost, "ca.example.org", csr.ReasonNameReserved, namedHost{}},
		{asHost, "web.example.net", csr.ReasonNameNotAllowed, namedHost{}},
		{asHost, "web.example.org", csr.ReasonNameNotAllowed, nil},
		{bearer(token(claims{uid: "uid-web"})), "", csr.ReasonNamesUnavailable, namedHost{}},
	} {
		w := newIdleEndpoint(t, withPods, withRegisteredHost, func(w *endpoint, config *csr.Config) {
			config.Registrations, config.Names = namedHost{name: c.name}, c.names
			w.made.IssuerKey, w.made.Issuer = issuer.Key, issuer.Cert
			w.issuer.Store(w.made.NewIssuer(1, root.Cert))
		})
		got := w.service.IssueAfter(incoming(t, c.call), askNative(""), func() {}).GetResults()[0]
		if got.GetRefusal().GetReason() != c.want || (got.GetCertificate() != nil) != (c.want == "") {
			t.Errorf("%s: got %s, want %q", c.name, got.GetRefusal(), c.want)
		}
	}
}
