package csr_test

import (
	"context"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// registeredHost is the one machine of a test server. It accepts any token.
type registeredHost struct{}

const (
	hostURI   = "spiffe://cluster.local/machine/host"
	backupURI = "spiffe://cluster.local/jobs/nightly/backup"
)

var (
	hostRegistrations = map[string]string{csr.MachineRegistration: hostURI, "backup": backupURI, "web": webURI}
	asHost            = bearer("token", "clusterid", csr.MachineCluster)
)

func withRegisteredHost(_ *endpoint, c *csr.Config) {
	c.Machines = registeredHost{}
	c.Registrations = registeredHost{}
}

func (registeredHost) Authenticate(context.Context, string) (csr.Caller, error) {
	return csr.Caller{ID: must(trust.ParseID(hostURI)), Machine: "host", MachineUID: "1"}, nil
}

func (registeredHost) Enrolled(_, _ string) error { return nil }

func (registeredHost) Identity(machine, uid, registration string) (trust.ID, bool) {
	id, err := trust.ParseID(hostRegistrations[registration])
	return id, err == nil && machine == "host" && uid == "1"
}

func (registeredHost) Of(machine, uid string) (*chanceryv1.MachineRegistrations, <-chan struct{}) {
	return &chanceryv1.MachineRegistrations{Registrations: []*chanceryv1.Registration{{Id: machine + uid}}}, nil
}

// issuedOrReason returns the SPIFFE ID that a request yields, or the reason of its refusal.
func (w *endpoint) issuedOrReason(c call, registration, id, pod string) string {
	q := askNative(id)
	q.Registration = registration
	q.PodUid = pod
	resp, err := w.native(c, q)
	if err != nil {
		_, reason, _ := refusal(err)
		return reason
	}
	result := resp.GetResults()[0]
	return result.GetCertificate().GetSpiffeId() + result.GetRefusal().GetReason()
}

func TestOnlyAMachineObtainsItsRegistrations(t *testing.T) {
	w := newEndpoint(t, withPods, withRegisteredHost)
	pod := bearer(token(claims{uid: "uid-web"}))
	for _, c := range []struct {
		call                        call
		registration, id, pod, want string
	}{
		{asHost, "", "", "", hostURI},
		{asHost, "machine", hostURI, "", hostURI},
		{asHost, "backup", "", "", backupURI},
		{asHost, "web", webURI, "", webURI},
		{asHost, "other", "", "", csr.ReasonRegistration},
		{asHost, "web", dbURI, "", csr.ReasonIdentity},
		{asHost, "web", "spiffe://other/ns/foo/sa/web", "", csr.ReasonIdentity},
		{asHost, "", webURI, "", csr.ReasonIdentity},
		{asHost, "web", webURI, "uid-web", csr.ReasonIdentity},
		{pod, "", "", "", webURI},
		{pod, "web", webURI, "", csr.ReasonIdentity},
		{bearer(ztunnel()), "web", webURI, "uid-web", csr.ReasonIdentity},
	} {
		if got := w.issuedOrReason(c.call, c.registration, c.id, c.pod); got != c.want {
			t.Errorf("registration %q, ID %q, pod %q: got %s, want %s", c.registration, c.id, c.pod, got, c.want)
		}
	}
}

func TestRegistrationsObeyRevocationsAndConfiguredPaths(t *testing.T) {
	var r revoking
	w := newEndpoint(t, withRegisteredHost, r.in, func(_ *endpoint, c *csr.Config) {
		c.Profile = must(ca.NewProfile("workload", ca.ProfileConfig{IDPaths: []string{"/ns/*/sa/*"}}))
	})
	if got := w.issuedOrReason(asHost, "backup", "", ""); got != csr.ReasonIdentity {
		t.Errorf("outside idPaths: got %s", got)
	}
	for revoked, want := range map[string]string{dbURI: webURI, webURI: csr.ReasonRevoked, hostURI: csr.ReasonRevoked} {
		r.set.Store(revocation.NewSet([]string{revoked}, nil, true))
		if got := w.issuedOrReason(asHost, "web", "", ""); got != want {
			t.Errorf("with %s revoked: got %s, want %s", revoked, got, want)
		}
	}
}

func TestRegistrationsFollowAMigration(t *testing.T) {
	m := newMoving(t, withRegisteredHost)
	moved := strings.NewReplacer("cluster.local", "new.example").Replace
	expect := func(web, backup string) *trust.Identity {
		t.Helper()
		m.has(asHost, backup, &chanceryv1.CertificateRequest{Registration: "backup", SpiffeId: backupURI})
		return m.has(asHost, web, &chanceryv1.CertificateRequest{Registration: "web", SpiffeId: webURI})
	}
	svid := expect(webURI, backupURI)
	if got := m.issuedOrReason(shows(svid), "", "", ""); got != csr.ReasonCluster {
		t.Errorf("renewing a registration's SVID by certificate: got %s", got)
	}
	m.phase(document.PhaseIssue, "foo")
	expect(moved(webURI), backupURI)
	m.phase(document.PhaseActivate)
	expect(moved(webURI), moved(backupURI))
}

func TestSyncSendsAMachineItsRegistrations(t *testing.T) {
	hub := hub.New(hub.Config{})
	if err := hub.Publish(new(chanceryv1.SyncUpdate)); err != nil {
		t.Fatal(err)
	}
	w := newEndpoint(t, withRegisteredHost, func(_ *endpoint, c *csr.Config) { c.Agents = hub })
	stream := must(chanceryv1.NewIssuanceClient(w.dial(nil)).Sync(w.context(asHost)))
	if err := stream.Send(&chanceryv1.SyncRequest{Release: "devel", Machine: true}); err != nil {
		t.Fatal(err)
	}
	var list []*chanceryv1.Registration
	for len(list) == 0 {
		list = must(stream.Recv()).GetRegistrations().GetRegistrations()
	}
	if list[0].GetId() != "host1" {
		t.Errorf("got %v", list)
	}
}
