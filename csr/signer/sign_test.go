package signer

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// singleIssuer is an Authority that always leads.
type singleIssuer struct{ pair *authority.Pair }

func (a singleIssuer) Issuers() (*authority.Pair, error) { return a.pair, nil }
func (singleIssuer) IsLeader() bool                      { return true }

// TestSignKeepsTheBoundsAndRecordsOnlyWhatItSigned needs no API server, unlike the controller's tests.
func TestSignKeepsTheBoundsAndRecordsOnlyWhatItSigned(t *testing.T) {
	made := catest.NewSigner(t, catest.Domain)
	ledger := evidence.New(evidence.Config{Lifetime: made.Profile.DefaultTTL(), MaxLifetime: made.Profile.MaxTTL()})
	s := NewSigner(SignerConfig{Cluster: "Kubernetes", Env: Env{
		Authority: singleIssuer{authority.SinglePair(made.NewIssuer(1))}, Profile: made.Profile, Log: made.Log,
		Sampler: new(ca.Sampler), Agents: hub.New(hub.Config{Ledger: ledger}), Revocations: new(csrtest.Distributor),
	}})
	request := issueRequest{
		id: pkitest.Must(trust.WorkloadID(catest.Domain, "shop", "web")), key: pkitest.NewKey().Public(),
		minLifetime: time.Hour, maxLifetime: 2 * time.Hour,
	}
	signed, refusal := s.sign(t.Context(), request)
	if refusal != nil {
		t.Fatal(refusal)
	}
	leaf := pkitest.Must(trust.ParseCertificates(signed.Chain))[0]
	if pki.Lifetime(leaf) != request.maxLifetime || !leaf.NotBefore.Equal(signed.NotBefore) || !leaf.NotAfter.Equal(signed.NotAfter) {
		t.Errorf("the leaf is valid from %s to %s; the status says %s to %s", leaf.NotBefore, leaf.NotAfter, signed.NotBefore, signed.NotAfter)
	}

	made.Log.Close()
	if _, refusal := s.sign(t.Context(), request); refusal == nil || refusal.Final || refusal.Reason != csr.ReasonNotReady {
		t.Errorf("without the audit log: %v", refusal)
	}
	if _, consumers := ledger.Goal(); consumers != 1 {
		t.Errorf("the ledger has %d consumers, want 1", consumers)
	}
}
