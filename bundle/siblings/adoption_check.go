package siblings

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// NewCA is a CA that is about to be created from plugged-in files.
type NewCA struct {
	Siblings []Config // nil if the config does not declare them
	Bundle   *trust.Bundle
	Chain    []*x509.Certificate // of the plugged-in CA, which comes first
	// Signs is set if the plugged-in CA is the issuer, whose CRLs this CA signs. Otherwise it certifies the issuers.
	Signs bool
}

// CheckAdoption returns an error if a new CA would not enforce the revocations in a ca-crl.pem, which need not exist.
// It writes nothing, and calls no sibling.
func CheckAdoption(file string, ca NewCA, now time.Time) error {
	lists, err := loadAdopted(file, nil)
	if err != nil {
		return fmt.Errorf("%s cannot be used, so its revocations would not be enforced: %w", file, err)
	} else if lists == nil || !lists.revokes() {
		return nil
	}
	s := new(Set)
	s.Declare(ca.Siblings != nil)
	s.adopted = new(source)
	s.adopted.state.Store(newState(lists))
	all := Lists{Issuers: pki.DER(ca.Chain)}
	out := new(Selection)
	for _, c := range ca.Siblings {
		src := &source{Config: c}
		known, _ := readFiles(c.Files...) // nil for a server; the status reports a file that cannot be read
		src.state.Store(newState(known))
		s.sources = append(s.sources, src)
		if usable := out.add(src, src.state.Load(), ca.Bundle, now); len(usable) > 0 {
			all = Lists{appendNew(all.CRLs, known.CRLs...), appendNew(all.Issuers, known.Issuers...)}
			out.issuers = append(out.issuers, known.signers()...)
		}
	}
	if ca.Signs {
		s.unsigned = ca.Chain[0]
		if ca.Chain[0].KeyUsage&x509.KeyUsageCRLSign == 0 {
			out.Disabled = append(out.Disabled, "the issuer lacks the key usage cRLSign")
		}
	}
	s.adopt(out, all, ca.Bundle, Topology{}, now)
	why := out.adoption.unenforced
	if out.adoption.revoking {
		why = slices.Concat(why, out.adoption.harms, out.Disabled)
	}
	if len(why) == 0 {
		return nil
	}
	return errors.New("proxies would accept certificates that " + file + " revokes: " + strings.Join(why, "; ") +
		" (docs/move-in/existing-ca.md#the-meshs-crls)")
}
