package health

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// judgeForm reports a CA certificate of the active chain that strict verifiers reject.
func judgeForm(c *Certificate) []Finding {
	cert, err := x509.ParseCertificate(c.DER)
	if err != nil || !c.InUse || c.Kind == KindServer {
		return nil
	}
	if why := pki.StrictRejection(cert); why != "" {
		return []Finding{Found("chain.weak", Warning, c.Name(), "is weak: %s", why)}
	}
	return nil
}

// judgeTaint reports an authority with a compromised key, until its certificate expires.
func (s *State) judgeTaint(c *Certificate) []Finding {
	if c.Tainted == nil || s.Time.After(c.NotAfter) {
		return nil
	}
	effect := "and its leaves are accepted as long as its root is trusted"
	switch {
	case c.Kind == KindRoot && c.InUse:
		effect = "and is still trusted, and the active issuer is under it"
	case c.Kind == KindRoot:
		effect = "and is still trusted"
	case c.InUse:
		effect = "and still signs"
	}
	return []Finding{Found("authority.tainted", Critical, c.Name(), "has been tainted since %s, %s%s",
		text.Time(*c.Tainted), effect, s.Rotation.exposure(s.Time))}
}

// judgeBundleKey reports an unusable bundle key.
func (s *State) judgeBundleKey() []Finding {
	d := s.Document
	if d == nil || d.BundleKeyError == "" {
		return nil
	}
	return []Finding{Found("bundle-key.unusable", Critical, "bundle key "+d.BundleKey, "cannot be used: %s",
		d.BundleKeyError)}
}
