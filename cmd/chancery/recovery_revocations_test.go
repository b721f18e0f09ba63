package main

import (
	"regexp"
	"strings"
	"testing"
)

// The issuance log is gone with the thief, so only the server's status record has the revoked certificate.
func TestARecoveryKeepsRevokedCertificatesListed(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a server and an agent: not under -short")
	}
	t.Parallel()
	s := initialized(t, "")
	server := s.serve()
	admin := func(command string) string { return s.sh("chancery " + command + " -c server.yaml") }
	await := func(command, want string) {
		t.Helper()
		var out string
		s.until(command+" prints "+want, func() bool {
			out, _ = s.try("chancery " + command)
			return regexp.MustCompile(want).MatchString(out)
		}, func() string { return out })
	}
	s.until("a join token", func() bool {
		_, err := s.try("umask 077; chancery join-token create -c server.yaml --name vm >token")
		return err == nil
	}, server.out.String)
	agent := s.start("agent", "--join-file", s.path("token"), "--state-dir", "vm", "--socket", s.path("vm.sock"),
		"--metrics", "127.0.0.1:0")
	await("svid fetch --socket "+s.path("vm.sock"), "spiffe://cluster.local/machine/vm")
	agent.kill()
	admin("revoke spiffe://cluster.local/machine/vm --wait 0s")
	const listed = `/machine/vm +[1-9]\d* certificate`
	await("revoke list -c server.yaml", listed)
	admin("registration create --id /web --machine vm --selector uid:1")
	id := strings.TrimSpace(s.sh("chancery registration list -c server.yaml | awk '/web/ {print $1}'"))
	admin("registration update " + id + " --selector uid:2")
	server.stop()

	report := admin("state recover --since 1h --as test --confirm cluster.local")
	if !strings.Contains(report, `/web was updated, and is now for ["uid:2"] on vm`) {
		t.Errorf("the report lacks the update:\n%s", report)
	}
	s.sh("rm -r log")
	s.serve()
	await("revoke list -c server.yaml", listed)
}
