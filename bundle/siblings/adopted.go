package siblings

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// The file ca-crl.pem of an adopted CA is like the files of a sibling, but nobody wrote it for Chancery. It has the CRL
// of this CA's own issuer, it lacks the certificates of the other CAs, and it need not name them all. So each of its
// CRLs is used or reported by itself, and the file never takes away the CRLs that proxies would have without it.
//
// Programs that read files get every usable CRL, because one more makes OpenSSL refuse only what it lists. A proxy's
// first CRL makes it refuse every CA without one, so the file turns proxies' CRLs on only if no such CA can exist.

// adoptedInterval is how often that file is read, like the others in its directory.
const adoptedInterval = 5 * time.Second

// Adopt adds the CRLs in a file that need not exist. Call it before Run.
func (s *Set) Adopt(file string) {
	s.adopted = openSource(Config{Name: file, Files: []string{file}}, s.env)
	s.adopted.optional = true
}

// polled returns the siblings, and the adopted file if there may be one.
func (s *Set) polled() []*source {
	if s.adopted == nil {
		return s.sources
	}
	return append(slices.Clip(s.sources), s.adopted)
}

// CRLs returns the last good CRLs of every source, whether or not proxies get them.
func (s *Set) CRLs() (all [][]byte) {
	for _, src := range s.polled() {
		if good := src.state.Load().good; good != nil {
			all = append(all, good.CRLs...)
		}
	}
	return all
}

// CRLsIn returns the CRLs in those of some files that can be read.
func CRLsIn(paths []string) (all [][]byte) {
	for _, path := range paths {
		if l, err := readFiles(path); err == nil {
			all = append(all, l.CRLs...)
		}
	}
	return all
}

// loadAdopted reads the adopted file. It returns last if nothing has changed, and nil if the file is missing or blank.
// It refuses a CRL whose number is lower than in last.
func loadAdopted(file string, last *Lists) (*Lists, error) {
	data, err := infile.Read(file, pki.MaxCRLFileSize)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && pki.IsBlank(data)) {
		return nil, nil
	}
	next, err := readFiles(file)
	if err != nil || next.Equal(last) {
		return last, err
	}
	if len(next.CRLs) > trust.MaxCRLs || len(next.Issuers) > trust.MaxCRLs {
		return nil, fmt.Errorf("it has more than %d CRLs or certificates", trust.MaxCRLs)
	}
	crls, crlErr := collect.TryMap(next.CRLs, pki.ParseAnyCRL)
	_, certErr := collect.TryMap(next.Issuers, x509.ParseCertificate)
	if err := errors.Join(crlErr, certErr); err != nil || last == nil {
		return next, err
	}
	before, _ := collect.TryMap(last.CRLs, pki.ParseAnyCRL)
	before = newestOfEach(before)
	for _, crl := range newestOfEach(crls) { // agents refuse an update that takes a CRL number back
		if i := indexOfIssuer(before, crl); i >= 0 && isOlder(crl, before[i]) {
			return nil, fmt.Errorf("the CRL of %q has number %s, lower than the previous number %s", crl.Issuer,
				crl.Number, before[i].Number)
		}
	}
	return next, nil
}

func isOlder(a, b *x509.RevocationList) bool {
	return a.Number != nil && b.Number != nil && a.Number.Cmp(b.Number) < 0
}

// newestOfEach leaves out the CRLs that a later one of their issuer replaces, as in a file that was appended to.
func newestOfEach(crls []*x509.RevocationList) (out []*x509.RevocationList) {
	for _, crl := range crls {
		if i := indexOfIssuer(out, crl); i < 0 || len(crl.AuthorityKeyId) == 0 {
			out = append(out, crl)
		} else if !isOlder(crl, out[i]) {
			out[i] = crl
		}
	}
	return out
}

// adoption is the result of checking the adopted file. A harm is a reason why turning on the proxies' CRLs could lock
// out healthy peers.
type adoption struct {
	without    *Lists   // Selection.All without the file; nil if the file adds nothing
	revoking   bool     // a CRL of another CA has an entry
	harms      []string // why a proxy with CRLs might refuse a peer that the file does not revoke
	gaps       []string // those harms that concern the workloads of another CA that the file names
	relied     bool     // the config has `siblings: []`, so the file is the only source of other CAs' CRLs
	problems   []string
	unenforced []string // revocations that some proxies do not enforce, even if they have CRLs
}

// harm records why a CA has no usable CRL. c is nil if its certificate is unknown.
func (a *adoption) harm(c *x509.Certificate, known []*x509.Certificate, why string) {
	a.harms = append(a.harms, why)
	if c == nil || !certifies(c, known) { // an Envoy that checks only leaves needs no CRL of a CA above others
		a.gaps = append(a.gaps, why)
	}
}

// FileGap returns why the adopted file keeps `siblings: []` from declaring all CAs, or "".
func (s *Selection) FileGap() string {
	if a := s.adoption; a.relied && len(a.gaps) > 0 {
		return a.gaps[0]
	}
	return ""
}

// FileUnenforced reports whether the adopted file has revocations that proxies do not enforce.
func (s *Selection) FileUnenforced() bool {
	return len(s.adoption.unenforced) > 0 || (s.adoption.revoking && len(s.CRLs) == 0)
}

// FileProblems says which revocations of the adopted file are not enforced, or whom its gaps would lock out.
func (s *Selection) FileProblems() []string {
	a := s.adoption
	effect := "with its CRLs, proxies would refuse peers that it does not revoke"
	problems := slices.Concat(a.unenforced, a.problems)
	switch {
	case len(a.harms) == 0 && a.revoking && len(s.CRLs) == 0:
		return append(problems, "proxies accept what it revokes, because they get no CRLs; see crl.off")
	case len(a.harms) == 0 || (!a.revoking && !a.relied):
		return problems
	case len(s.CRLs) > 0:
		effect = "proxies have CRLs because of another revocation, and may refuse peers that it does not revoke"
	case a.revoking:
		effect = "proxies accept what it revokes, because with its CRLs they would refuse other peers too"
	}
	return slices.Concat(problems, []string{effect}, a.harms)
}

// ForClusters returns All without the adopted file, because a cluster cannot tell whether its CRLs would do harm.
func (s *Selection) ForClusters() *Lists { return cmp.Or(s.adoption.without, &s.All) }

// adopt returns all with the usable CRLs of the adopted file added. It records in out.adoption why any other is not
// used, and which CAs are left without a CRL. It returns all unchanged if agents would refuse the combined lists.
func (s *Set) adopt(out *Selection, all Lists, b *trust.Bundle, t Topology, now time.Time) Lists {
	a := &out.adoption
	st := s.adopted.state.Load()
	if st.err != nil {
		a.problems = append(a.problems, "it is refused, and any earlier version stays in use: "+st.err.Error())
	}
	if st.good == nil {
		return all
	}
	a.relied = s.declared.Load() && len(s.sources) == 0
	crls, _ := collect.TryMap(st.good.CRLs, pki.ParseAnyCRL) // loadAdopted has parsed them
	certs, _ := collect.TryMap(slices.Concat(st.good.Issuers, all.Issuers), x509.ParseCertificate)
	served, _ := collect.TryMap(all.CRLs, x509.ParseRevocationList)
	var ofSiblings []*x509.Certificate
	for _, src := range s.sources {
		ofSiblings = append(ofSiblings, src.state.Load().signers...)
	}
	certs = slices.Concat(certs, ofSiblings, b.All())
	revoked := func(c *x509.Certificate) bool {
		paths := pki.Paths(append([]*x509.Certificate{c}, certs...), b.All())
		return len(paths) > 0 && pki.Revocation(paths[0], st.good.CRLs) != nil
	}
	next := Lists{CRLs: slices.Clone(all.CRLs), Issuers: slices.Clone(all.Issuers)}
	gone := func(c *x509.Certificate) bool { return now.After(c.NotAfter) || revoked(c) }
	// named has the file's own certificates, which come first in certs, without the expired and revoked ones.
	named := slices.DeleteFunc(slices.Clone(certs[:len(st.good.Issuers)]), gone)
	for _, c := range named {
		next.Issuers = appendNew(next.Issuers, c.Raw)
	}
	for _, crl := range newestOfEach(crls) {
		signed := func(c *x509.Certificate) bool { return pki.SignedCRL(c, crl) }
		i := slices.IndexFunc(certs, signed)
		if i >= 0 {
			if other := s.servedCRL(certs[i], served); other != nil {
				a.compare(crl, other)
				continue
			}
			// The CRL of a revoked or expired CA is left out, so that an Envoy that checks only leaves refuses that
			// CA's workloads. The CRL of a lost sibling is left out too, because that sibling's own may have been
			// newer.
			if gone(certs[i]) || slices.ContainsFunc(ofSiblings, signed) {
				continue
			}
		}
		a.revoking = a.revoking || len(crl.RevokedCertificateEntries) > 0
		switch _, err := (&Lists{[][]byte{crl.Raw}, next.Issuers}).current(b, false, now); {
		case i < 0:
			a.harm(nil, nil, fmt.Sprintf("append the certificate of %q to the file", crl.Issuer))
		case err != nil:
			a.harm(certs[i], certs, err.Error())
		default:
			next.CRLs = append(next.CRLs, crl.Raw)
		}
	}
	for _, c := range append(slices.DeleteFunc(unusedRoots(b, certs), gone), named...) {
		if crlOf(c, crls) == nil && s.servedCRL(c, served) == nil {
			a.harm(c, certs, fmt.Sprintf("it has no CRL of %q", c.Subject))
		}
	}
	a.addUnreached(collect.Filter(out.issuers, revoked), t)
	if !s.declared.Load() {
		a.harms = append(a.harms, "other CAs may share the root; if the file has a CRL of each, set `siblings: []`")
	}
	if _, err := next.verifyUpTo(trust.MaxIssuerCRLs, b, false, now); err != nil {
		a.harms = append(a.harms, err.Error())
		if len(next.CRLs) > len(all.CRLs) {
			a.gaps = append(a.gaps, err.Error())
		}
		return all
	}
	if len(next.CRLs) == len(all.CRLs) {
		return all
	}
	a.without = &all
	return next
}

// servedCRL returns a CA's CRL among those that are served without the file, or nil. The issuer of a CA that is about
// to be created counts as having an empty one.
func (s *Set) servedCRL(c *x509.Certificate, served []*x509.RevocationList) *x509.RevocationList {
	if c.Equal(s.unsigned) {
		return new(x509.RevocationList)
	}
	return crlOf(c, served)
}

// addUnreached records the revocations that miss some proxies. revoked are the issuers of siblings that the file lists.
func (a *adoption) addUnreached(revoked []*x509.Certificate, t Topology) {
	for _, c := range revoked {
		a.unenforced = append(a.unenforced, fmt.Sprintf("it revokes %q, whose workloads an agent's Envoy accepts "+
			"while that CA is under `siblings`", c.Subject))
	}
	if t.Hierarchy && a.revoking {
		a.unenforced = append(a.unenforced,
			"the other clusters of the fleet get none of its CRLs; use `siblings` instead")
	}
}

// unusedRoots returns the roots that have signed none of the known CAs. Such a root has probably signed CAs that are
// unknown.
func unusedRoots(b *trust.Bundle, known []*x509.Certificate) []*x509.Certificate {
	return collect.Filter(b.All(), func(root *x509.Certificate) bool { return !certifies(root, known) })
}

// certifies reports whether a CA has signed another of the known CAs.
func certifies(ca *x509.Certificate, known []*x509.Certificate) bool {
	return slices.ContainsFunc(known, func(c *x509.Certificate) bool { return !c.Equal(ca) && pki.Issued(ca, c) })
}

// crlOf returns the CRL that a CA has signed, or nil.
func crlOf(c *x509.Certificate, crls []*x509.RevocationList) *x509.RevocationList {
	return collect.Find(crls, func(crl *x509.RevocationList) bool { return pki.SignedCRL(c, crl) })
}

// compare reports the entries of a CRL in the file that the served CRL of the same issuer lacks.
func (a *adoption) compare(crl, served *x509.RevocationList) {
	if lacking := unlisted(served, crl); len(lacking) > 0 {
		a.unenforced = append(a.unenforced, fmt.Sprintf("its CRL of %q is not served, because that CA signs its own; "+
			"remove that CRL from the file, and run `chancery revoke SERIAL` for %s at that CA's server",
			crl.Issuer, text.List(lacking, maxSerials)))
	}
}

const maxSerials = 10 // that are named
