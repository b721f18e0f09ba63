package catest_test

import (
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/trust"
)

// TestReplicasRunAndRestartInABubble checks that running replicas elect one leader under a fake clock, and that a
// restart keeps a replica's log.
func TestReplicasRunAndRestartInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := catest.New(t)
		c.IssuanceLogs = true
		a := c.Open("a").Lead()
		b := c.Open("b")
		a.Run()
		b.Run()
		synctest.Wait()
		if !a.Authority.IsLeader() || b.Authority.IsLeader() || len(c.Stored().Live()) != 2 {
			t.Errorf("a leads: %t; b leads: %t; replicas: %v", a.Authority.IsLeader(), b.Authority.IsLeader(), c.Stored().Live())
		}
		key := b.Issuance.PublicKey()
		b.Close()
		if again := c.Open("b"); again.Issuance.PublicKey() != key || again.Authority.LogID() != b.Authority.LogID() {
			t.Error("a restart gave the replica another log")
		}
	})
}

func TestSignerIssuesWithoutAStore(t *testing.T) {
	s := catest.NewSigner(t, catest.Domain)
	id := trust.SystemID(s.Domain, "server")
	identity := catest.Identity(t, s.NewIssuer(1), ca.ServerProfile(), ca.Request{ID: id, DNSNames: []string{"localhost"}})
	if err := identity.Leaf().CheckSignatureFrom(s.Issuer); err != nil {
		t.Error(err)
	}
}
