package parenttest

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/pki"
)

// newRoot makes the parent sign under another root. That must not add a root to the bundle, and the parent's issuer
// must be accepted only once a rotation leads to that root.
func newRoot(t *testing.T, c Config) {
	w, p, r := start(t, c)
	if err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	root := NewCA(t, "next root", nil, nil)
	p.set(issues(root, Lifetime+time.Hour, nil), "")
	err := r.Renew(t.Context())
	if bundle, _ := w.Authority.Document().Bundle(w.Domain); err == nil || len(bundle.Roots()) != 1 {
		t.Fatalf("an issuer under another root was taken: %v", err)
	}
	if roots := r.Offer().Roots; len(roots) != 1 || !roots[0].Equal(root.Cert) {
		t.Errorf("the parent offers %d roots", len(roots))
	}
	if err := w.Authority.Change(t.Context(), func(d *document.Document) error {
		d.State(w.Domain).Rotation = &document.Rotation{
			ID: "test", Kind: document.KindRoot, Reason: document.ReasonRequested, Phase: document.PhaseDistribute,
			FromRoot: pki.ID(w.Root.Cert), FromIssuer: w.Authority.Signing.InUse().SKI(),
		}
		return d.AddSuccessors(w.Domain, nil, &document.Made{Certificate: root.Cert}, nil)
	}); err != nil {
		t.Fatal(err)
	}
	if err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	state := w.Authority.Document().Of(w.Domain)
	successor := state.Authorities.Get(document.KindIssuer, state.Rotation.ToIssuer)
	var cert *x509.Certificate
	if successor != nil {
		cert, _ = successor.X509()
	}
	if cert == nil || cert.CheckSignatureFrom(root.Cert) != nil || successor.State != document.StatePrepared {
		t.Errorf("the successor is %+v", successor)
	}
	w.Issue(t) // still under the old root
}
