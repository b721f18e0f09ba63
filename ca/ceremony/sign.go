package ceremony

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Sign signs everything in the plan, verifies the signatures and writes the results. The output directory appears last,
// atomically. After an error or a crash it does not exist, and the audit log records what was signed and lost.
func (p *Plan) Sign(ctx context.Context) error {
	if p.options.Log == nil {
		return errors.New("cannot sign a dry-run plan")
	}
	out, err := newSet(p.path(p.config.Output))
	if err != nil {
		return err
	}
	if err = p.record(""); err == nil {
		err = p.signInto(ctx, out)
	}
	if err != nil {
		return errors.Join(err, out.drop(), p.record("CEREMONY_FAILED"))
	}
	p.signed = true
	return nil
}

// record writes to the audit log that the ceremony begins or, with a reason, that it ended without a result.
func (p *Plan) record(reason string) error {
	names := collect.Map(p.steps, func(s *step) string { return s.Kind + " " + s.Name })
	return p.options.Log.Append(audit.Record{
		Event: audit.Admin, Actor: p.options.Actor, SPIFFEID: p.domain.URI(), Reason: reason,
		Detail: fmt.Sprintf("ceremony of file %s: %s", p.options.Digest, strings.Join(names, ", ")),
	})
}

// signInto writes the generated keys, signs and writes every step, verifies the results, and commits out.
func (p *Plan) signInto(ctx context.Context, out *set) error {
	for _, s := range p.steps { // keys first: a key that cannot be saved must not sign
		if s.made.key == nil || s.Key.File != "" {
			continue
		}
		text, err := trust.EncodeKey(s.made.key)
		if err != nil {
			return err
		}
		if err := out.write(s.Name+"-key.pem", text, 0o600); err != nil {
			return err
		}
	}
	for _, s := range p.steps {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.sign(ctx); err != nil {
			return fmt.Errorf("%s (%s): %w", s.field, s.Name, err)
		}
		kind := "CERTIFICATE"
		if s.Kind == kindCRL {
			kind = "X509 CRL"
		}
		if err := out.write(s.Name+".pem", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: s.made.der}), 0o644); err != nil {
			return err
		}
	}
	if err := p.verify(); err != nil {
		return err
	}
	// The results above were appended asynchronously. This record makes them durable before the output can be used.
	if err := p.options.Log.Append(audit.Record{
		Event: audit.Admin, Actor: p.options.Actor, SPIFFEID: p.domain.URI(), Detail: "ceremony signed; results go to " + p.path(p.config.Output),
	}); err != nil {
		return err
	}
	return out.commit()
}

func (s *step) sign(ctx context.Context) error {
	token, err := s.made.draft.Prepare()
	if err != nil {
		return err
	}
	if s.Kind == kindCRL {
		s.made.der, err = s.issuer.IssueCRL(ctx, token)
		return err
	}
	c, err := s.issuer.Issue(ctx, token)
	if err != nil {
		return err
	}
	s.made.der = c.DER
	return nil
}

// verify checks the results as a third party would: every signature, and a path from each certificate to a root.
func (p *Plan) verify() error {
	roots := x509.NewCertPool()
	others := x509.NewCertPool()
	signers := map[string]*x509.Certificate{}
	var certs []*x509.Certificate
	for name, a := range p.known {
		for _, c := range a.chain {
			certs = append(certs, c)
			signers[name] = a.chain[0]
		}
	}
	for _, s := range p.steps {
		if s.Kind == kindCRL {
			continue
		}
		c, err := x509.ParseCertificate(s.made.der)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		certs = append(certs, c)
		signers[s.Name] = c
	}
	for _, c := range certs {
		if bytes.Equal(c.RawSubject, c.RawIssuer) {
			roots.AddCert(c)
		} else {
			others.AddCert(c)
		}
	}
	for _, s := range p.steps {
		if s.Kind == kindCRL {
			crl, err := x509.ParseRevocationList(s.made.der)
			if err == nil {
				err = crl.CheckSignatureFrom(signers[s.By])
			}
			if err != nil {
				return fmt.Errorf("checking CRL %s: %w", s.Name, err)
			}
			continue
		}
		if _, err := signers[s.Name].Verify(x509.VerifyOptions{
			Roots: roots, Intermediates: others, CurrentTime: time.Now(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
		}); err != nil {
			return fmt.Errorf("checking certificate %s: %w", s.Name, err)
		}
	}
	return nil
}
