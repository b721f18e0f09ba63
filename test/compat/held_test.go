package compat

import (
	"strings"
	"testing"
)

// TestHeldRevocationAcrossARollback revokes under an external root without siblings. The release opens a revocation
// that this tree holds back, and this tree keeps enforcing one that the release has stored.
func TestHeldRevocationAcrossARollback(t *testing.T) {
	t.Parallel()
	const held, stored = "1badc0de", "2badc0de"
	old, now := newSite(t)
	recorder{site: old}.holdCeremony()
	old.configureServer("server", sqlite, "issuer: {cacerts: issuer}")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)

	server := now.startServer()
	if _, err := now.try("revoke " + held + c); err == nil || !strings.Contains(err.Error(), "held back") {
		t.Errorf("the revocation returned %v", err)
	}
	now.stop(server)

	server = old.startServer()
	old.awaitOnCRLs(held)
	old.run("revoke " + stored + c)
	old.stop(server)

	server = now.startServer()
	now.awaitOnCRLs(held, stored)
	now.await("revoke list"+c, held, stored)
	now.stop(server)
}
