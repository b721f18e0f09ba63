package e2e

import (
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// gRPC needs HTTP/2, and NATS greets before its handshake.
func TestProgramsWithOtherProtocolsAreProbed(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	s := startProgramSite(t, serverYAML{})
	var mistaken []*program
	for refusal, how := range map[string]setup{unknownCA: grpcHealthSetup, `TLS alert "bad certificate"`: natsPingSetup} {
		how.refusal = refusal
		s.startProgram(how, false, true)
		mistaken = append(mistaken, s.startProgram(how, true, true))
	}
	Eventually(t, waitTimeout, "each probe works", func() error {
		return contains(s.admin(t, "rotate", "plan", "--root"), "4 tested, ")
	})
	s.admin(t, "rotate", "start", "--root", "--now")
	s.awaitHeldBy(mistaken, len(mistaken))
}
