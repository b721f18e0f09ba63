package machine

import (
	"context"
	"log/slog"

	"github.com/chancery-project/chancery/machine/proof"
)

// x509Kind enrolls by a certificate from another CA, with a proof that the machine has its key.
var x509Kind = kind{"x509", func(c *MethodConfig) (verifierConfig, bool) { return x509Config{c.X509}, c.X509 != nil }}

type x509Config struct{ config *proof.X509Config }

func (c x509Config) paths() []*string { return c.config.Paths() }

func (c x509Config) open(*slog.Logger) (verifier, error) {
	p, err := proof.NewX509(*c.config)
	return x509Verifier{p, c.config.Name != ""}, err
}

type x509Verifier struct {
	*proof.X509
	named bool // it has a name template
}

func (v x509Verifier) rules() rules {
	return rules{proofs: proofs{certificate: true}, sharesSubjects: v.named}
}

func (v x509Verifier) verify(_ context.Context, a attempt) (verdict, error) {
	p := a.request.GetCertificate()
	possession := proof.Possession{Chain: p.GetChain(), Time: p.GetTime().AsTime(), Signature: p.GetSignature()}
	got, err := v.Verify(possession, a.binding, a.now)
	return verdict{Result: got}, err
}
