package server

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"io"
	"slices"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/internal/server/admin"
)

// parseSVIDType validates keys.svidType, which is also the default of keys.type.
func (p *KeySettings) parseSVIDType() error {
	p.svids = ca.KeyType(p.config.SVIDType)
	switch {
	case p.svids == "" || p.svids == ca.P256:
		return nil
	case !p.svids.PostQuantum():
		return fmt.Errorf("keys.svidType: %.40q is unknown; use p256, mldsa65 or mldsa87", p.svids)
	case p.config.PKCS11 != "" || p.config.KMS != "":
		return fmt.Errorf("keys.svidType: %s needs ML-DSA issuers, which pkcs11 and kms do not support", p.svids)
	}
	p.kind = cmp.Or(p.kind, p.svids)
	if !p.kind.PostQuantum() {
		return fmt.Errorf("keys.svidType: %s needs an ML-DSA root, but keys.type is %s; remove keys.type",
			p.svids, p.kind)
	}
	return nil
}

// printSVIDType tells an admin about the SVIDs of a new CA, if they were meant to be post-quantum.
func (s *Settings) printSVIDType(out io.Writer, doc *authority.Document) {
	root, err := doc.Active(s.domain, authority.KindRoot)
	switch {
	case err != nil || !s.keys.svids.PostQuantum():
	case root.SVIDKeyType == "":
		fmt.Fprintln(out, "Warning: keys.svidType does not apply, because the root has a classical key.")
	default:
		fmt.Fprintf(out, "SVIDs get %s keys. %s.\n", root.SVIDKeyType, authority.StaysClassical)
	}
}

// svidTypeProblems reports SVIDs that are not what the config suggests.
func (s *Server) svidTypeProblems() []*admin.Problem {
	issuer := s.authority.InUse()
	if issuer == nil || s.rotatesRoot() {
		return nil
	}
	have, want, text := issuer.SVIDKeyType(), cmp.Or(s.settings.keys.svids, ca.P256), ""
	if have != want {
		text = fmt.Sprintf("is %s, but SVIDs have %s keys until the root is rotated", want, have)
	} else if i := slices.IndexFunc(issuer.Chain(), isClassical); i >= 0 && have.PostQuantum() {
		text = fmt.Sprintf("is %s, but the SVIDs are not post-quantum, because CA %.200q has a classical key",
			want, issuer.Chain()[i].Subject.String())
	} else {
		return nil
	}
	return []*admin.Problem{{Id: "keys.svid-type", Subject: "keys.svidType", Text: text}}
}

func isClassical(c *x509.Certificate) bool { return c.PublicKeyAlgorithm != x509.MLDSA }
