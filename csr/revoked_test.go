package csr_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// revoking holds a revocation set that a test can replace.
type revoking struct {
	set atomic.Pointer[revocation.Set]
}

func (r *revoking) in(_ *endpoint, c *csr.Config) { distributor(c).OnRevoked = r.set.Load }

func serialOf(i *trust.Identity) string { return fmt.Sprintf("%x", i.Leaf().SerialNumber.Bytes()) }

// A revoked identity is refused on both APIs, by token and by certificate, directly and through a node agent. Other
// identities are served, and so is this one once it is restored.
func TestRevokedIdentityGetsNothing(t *testing.T) {
	var r revoking
	w := newEndpoint(t, withPods, r.in)
	own := w.svid(webURI, freshPod("uid-web"))
	calls := map[string]struct {
		call  call
		asked string
	}{
		"token": {bearer(token(claims{uid: "uid-web"})), ""}, "certificate": {shows(own), ""}, "node agent": {bearer(ztunnel()), webURI},
	}
	r.set.Store(revocation.NewSet([]string{webURI}, nil, true))
	for name, c := range calls {
		_, err := w.istio(c.call, ask(c.asked))
		if _, reason, _ := refusal(err); reason != csr.ReasonRevoked {
			t.Errorf("%s, Istio: %v", name, err)
		}
		resp, err := w.native(c.call, askNative(c.asked))
		if err == nil { // the call succeeds, and the request in the batch is refused
			x := resp.GetResults()[0].GetRefusal()
			if x.GetReason() != csr.ReasonRevoked || codes.Code(x.GetCode()) != codes.PermissionDenied || !strings.Contains(x.GetMessage(), "restores") {
				t.Errorf("%s, native: %v", name, resp)
			}
		} else if st, reason, _ := refusal(err); reason != csr.ReasonRevoked || st.Code() != codes.PermissionDenied {
			t.Errorf("%s, native: %v", name, err)
		}
	}
	for id, c := range map[string]call{dbURI: bearer(token(claims{account: "db", uid: "uid-db"})), "spiffe://cluster.local/ns/istio-system/sa/ztunnel": bearer(ztunnel())} {
		w.expect(t, c, id, "")
	}
	r.set.Store(revocation.NewSet(nil, []string{serialOf(own)}, true)) // the identity is restored
	w.expect(t, calls["token"].call, webURI, "")
}

// freshPod returns the attestation of a pod whose token was just verified.
func freshPod(uid string) *ca.Attestation {
	a := fresh("Kubernetes")
	a.PodHash = csr.PodHash("Kubernetes", uid)
	return a
}

// A revoked certificate cannot be used for renewal. A valid token can, even together with it.
func TestD16RevokedCertificateRenewsNothing(t *testing.T) {
	var r revoking
	w := newEndpoint(t, withPods, r.in)
	stolen := w.svid(webURI, freshPod("uid-web"))
	other := w.svid(webURI, freshPod("uid-web"))
	r.set.Store(revocation.NewSet(nil, []string{serialOf(stolen)}, true))
	w.expect(t, shows(stolen), "", csr.ReasonSVIDRevoked)
	w.expect(t, shows(other), webURI, "")
	good := token(claims{uid: "uid-web"})
	bad := token(claims{uid: "uid-web", audience: "other"})
	w.expect(t, shows(stolen, "authorization", "Bearer "+good), webURI, "")
	w.expect(t, shows(stolen, "authorization", "Bearer "+bad), "", csr.ReasonTokenAudience) // refused with the token's more specific reason

	// After startup, the set of revoked certificates is incomplete until the log has been read.
	r.set.Store(revocation.NewSet(nil, []string{serialOf(stolen)}, false))
	w.expect(t, shows(stolen), "", csr.ReasonSVIDRevoked)
	for _, err := range w.both(shows(other)) {
		wantStatus(t, err, codes.Unavailable, csr.ReasonNotReady, "")
	}
	w.expect(t, bearer(good), webURI, "")
}

// TestD16RevokedWhileItWaits checks that a request is refused if its certificate or identity is revoked between
// authentication and signing.
func TestD16RevokedWhileItWaits(t *testing.T) {
	var asked atomic.Int32
	var late atomic.Pointer[revocation.Set]
	w := newEndpoint(t, withPods, func(_ *endpoint, c *csr.Config) {
		distributor(c).OnRevoked = func() *revocation.Set {
			if asked.Add(1) <= 2 { // authentication makes two calls: certificate and identity
				return nil
			}
			return late.Load()
		}
	})
	own := w.svid(webURI, freshPod("uid-web"))
	for reason, set := range map[string]*revocation.Set{
		csr.ReasonSVIDRevoked: revocation.NewSet(nil, []string{serialOf(own)}, true),
		csr.ReasonRevoked:     revocation.NewSet([]string{webURI}, nil, true),
		"":                    nil,
	} {
		late.Store(set)
		asked.Store(0)
		resp, err := w.native(shows(own), askNative(""))
		if err != nil || resp.GetResults()[0].GetRefusal().GetReason() != reason {
			t.Errorf("want %q: %v, %v", reason, err, resp.GetResults()[0].GetRefusal())
		}
	}
}

// TestD21NativeAnswersCarryCheckpoints checks that each Issue response carries the current log checkpoints.
func TestD21NativeAnswersCarryCheckpoints(t *testing.T) {
	var n atomic.Int32
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) {
		distributor(c).OnCheckpoints = func() []string { return []string{fmt.Sprintf("checkpoint %d", n.Add(1))} }
	})
	for i := range 2 {
		resp, err := w.native(bearer(token(claims{})), askNative(""))
		if err != nil || len(resp.GetCheckpoints()) != 1 || resp.GetCheckpoints()[0] != fmt.Sprintf("checkpoint %d", i+1) {
			t.Errorf("%v, %v", resp.GetCheckpoints(), err)
		}
	}
}

// TestSyncIsForKnownCallers checks that Sync requires a valid credential, and that a revoked identity can still get
// CRLs with its token.
func TestSyncIsForKnownCallers(t *testing.T) {
	var r revoking
	hub := hub.New(hub.Config{})
	w := newEndpoint(t, withPods, r.in, func(_ *endpoint, c *csr.Config) { c.Agents = hub })
	if err := hub.Publish(&chanceryv1.SyncUpdate{Crls: [][]byte{[]byte("crl")}}); err != nil {
		t.Fatal(err)
	}
	stolen := w.svid(webURI, freshPod("uid-web"))
	r.set.Store(revocation.NewSet([]string{dbURI}, []string{serialOf(stolen)}, true))
	for name, tc := range map[string]struct {
		call   call
		reason string // empty if an update is expected
	}{
		"token":               {bearer(token(claims{uid: "uid-web"})), ""},
		"certificate":         {shows(w.svid(webURI, freshPod("uid-web"))), ""},
		"revoked, with token": {bearer(token(claims{account: "db", uid: "uid-db"})), ""},
		"revoked certificate": {shows(stolen), csr.ReasonSVIDRevoked},
		"nothing":             {call{}, csr.ReasonNoCredential},
		"bad token":           {bearer(token(claims{audience: "other"})), csr.ReasonTokenAudience},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(w.context(tc.call), 20*time.Second)
			defer cancel()
			s, err := chanceryv1.NewIssuanceClient(w.dial(tc.call.show)).Sync(ctx)
			if err != nil {
				t.Fatal(err)
			}
			u, err := s.Recv()
			if tc.reason != "" {
				if _, reason, _ := refusal(err); reason != tc.reason {
					t.Errorf("got %v, %v; want %s", u, err, tc.reason)
				}
				return
			}
			if err != nil || len(u.GetCrls()) != 1 || u.GetVersion() == 0 {
				t.Fatalf("got %v, %v", u, err)
			}
			if err := s.CloseSend(); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Recv(); !errors.Is(err, io.EOF) {
				t.Errorf("after the agent's end: %v", err)
			}
		})
	}
}

// TestD23WhoGetsNoCRLIsNamed checks that identities are reported as not enforcing CRLs, until their certificates
// expire, if they were issued on Istio's API or no agent reports serving them.
func TestD23WhoGetsNoCRLIsNamed(t *testing.T) {
	hub := hub.New(hub.Config{})
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Agents = hub })
	if got := hub.NotEnforcing(time.Now()); len(got) != 0 {
		t.Errorf("at the start: %q", got)
	}
	if _, err := w.istio(bearer(token(claims{})), ask("")); err != nil {
		t.Fatal(err)
	}
	if _, err := w.native(bearer(token(claims{account: "db"})), askNative("")); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(hub.NotEnforcing(time.Now()), "\n")
	if !strings.Contains(got, webURI+" has a certificate from the Istio API") || !strings.Contains(got, dbURI+" has a certificate that no agent") {
		t.Errorf("got %q", got)
	}
	if got := hub.NotEnforcing(time.Now().Add(48 * time.Hour)); len(got) != 0 {
		t.Errorf("once the certificates have ended: %q", got)
	}
}

// TestSyncEndsWithTheServer checks that stopping the server closes Sync streams with a "stopping" error, rather than
// cutting them off at the end of the grace period.
func TestSyncEndsWithTheServer(t *testing.T) {
	hub := hub.New(hub.Config{})
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Agents = hub })
	if err := hub.Publish(&chanceryv1.SyncUpdate{}); err != nil {
		t.Fatal(err)
	}
	s, err := chanceryv1.NewIssuanceClient(w.dial(nil)).Sync(w.context(bearer(token(claims{}))))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Recv(); err != nil {
		t.Fatal(err)
	}
	if err := w.stop(); err != nil {
		t.Error(err)
	}
	if _, err := s.Recv(); err == nil || !strings.Contains(err.Error(), "the server is stopping") {
		t.Errorf("got %v", err)
	}
}
