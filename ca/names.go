package ca

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/pki"
)

// WithNames returns a copy of p that also issues Request.DNSNames and Request.CommonName. The caller decides who may
// have which name.
func (p *Profile) WithNames() *Profile {
	next := *p
	next.workloadNames = true
	return &next
}

// CheckNames returns an ErrName error if a workload's names are not in canonical form, or if the name constraints of
// the issuer's chain forbid them. commonName may be empty.
func (i *Issuer) CheckNames(dns []string, commonName string) error {
	now := time.Now()
	for _, name := range dns {
		if canonical, _ := hostname.Parse(name); name == "" || canonical != name {
			return fmt.Errorf("%w: %.260q is not a canonical DNS name", ErrName, name)
		}
		if err := i.permits(name, now); err != nil {
			return err
		}
	}
	if commonName == "" {
		return nil
	}
	if err := hostname.CheckCommonName(commonName); err != nil {
		return fmt.Errorf("%w: %w", ErrName, err)
	}
	if slices.ContainsFunc(i.path, pki.ConstrainsSubjects) {
		return fmt.Errorf("%w: the issuer's chain constrains subjects, so it cannot certify a common name", ErrName)
	}
	if len(dns) == 0 && hostname.LooksLikeHost(commonName) {
		return i.permits(strings.ToLower(commonName), now)
	}
	return nil
}

// commonName returns a leaf's common name, or "". A workload's default is the derived name if the request says so, and
// otherwise its first DNS name that fits.
func (i *Issuer) commonName(p *Profile, r *Request) string {
	hasDefault := r.DeriveName || p.workloadNames
	switch {
	case r.CommonName != "" || !hasDefault || slices.ContainsFunc(i.path, pki.ConstrainsSubjects):
		return r.CommonName
	case r.DeriveName:
		return hostname.Derive(r.ID.Path())
	}
	return hostname.FirstThatFits(r.DNSNames)
}

// describeNames lists a workload's names for the audit log.
func describeNames(dns []string, commonName string) string {
	var all []string
	if commonName != "" {
		all = append(all, "CN="+commonName)
	}
	for _, name := range dns {
		all = append(all, "DNS:"+name)
	}
	return strings.Join(all, ", ")
}
