//go:build pkcs11

package server

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/keys/hsmtest"
	"github.com/chancery-project/chancery/ca/keys/keystest"
)

// TestSoftHSMServer checks that a server can use the keys that init generated in SoftHSM, even after its PKCS#11
// sessions were closed externally.
func TestSoftHSMServer(t *testing.T) {
	hsm := keystest.SoftHSM(t)
	srv := openedOn(t, "{sqlite: state.db}", fmt.Sprintf("keys: {pkcs11: %q}\n", hsm.URI))
	// Close the sessions before the server starts signing in the background: SoftHSM is an in-process library that
	// crashes or hangs if a session is closed while another thread uses it. Signing the server's certificate and CRL,
	// and the key health checks, then all run after the sessions were lost.
	hsmtest.CloseAllSessions(t, hsm.Module)
	defer runUntilReady(t, srv)()
	for _, w := range srv.state.authority.Signing.Keys() {
		key, err := w.Open(t.Context())
		if err == nil {
			err = keys.Check(key)
		}
		if err != nil {
			t.Errorf("%s after its sessions were closed: %v", w.Name, err)
		}
	}
	if err := srv.readiness.ready(); err != nil {
		t.Error(err)
	}
	resp, err := srv.report.Status("unix:root")
	if err != nil || len(resp.GetKeys()) != 2 {
		t.Fatalf("status: %v, %v", resp, err)
	}
	for _, k := range resp.GetKeys() {
		if k.GetStore() != "token" || k.GetError() != "" {
			t.Errorf("status says of a key in the token: %v", k)
		}
	}
}
