package siblings

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// Topology is what the authority document says about other CAs.
type Topology struct {
	ExternalRoot bool     // a root's key is external, so it may have signed undeclared CAs
	Downstream   []string // SPIFFE IDs of the servers with an unexpired issuer signed by this CA
	SPIRE        bool     // the bundle of a SPIRE deployment is followed
	Hierarchy    bool     // this CA follows a parent or is followed, so its own CRLs include those of the other clusters
	Orphaned     bool     // a revoked certificate of a lost issuer is valid; only proxies with CRLs reject it
	Follows      bool     // this CA follows a parent, which answers for the whole fleet
	ParentHolds  bool     // that parent's selection is Undeclared, and its proxies have no CRLs
	Held         bool     // every entry of this CA's own CRLs is of a held revocation; see document.Revocation.Held
}

// Selection is what proxies get, and why. It is immutable.
type Selection struct {
	Lists       // empty if proxies get no CRLs
	Files Lists // if Lists is empty: own with the usable CRLs of siblings, for programs that read files
	All   Lists // own with the usable CRLs of siblings, whoever gets them

	Revoking   bool     // some CRL of a shared root has an entry, or Topology.Orphaned is set
	Undeclared bool     // the root is external, and the config does not account for the other CAs under it
	Disabled   []string // CAs that by configuration have no CRLs here, so proxies get none
	Missing    []string // CAs that should have CRLs and are known to have none, so proxies get none
	Lost       []Lost   // siblings whose CRLs are left out
	Stale      []string // CAs whose CRLs may lack revocations

	// For Istio's sidecars; see AddSidecars.
	Adopted  bool     // the adopted file has CRLs
	RootCRLs [][]byte // the newest of each root, whichever CA has signed it
	Gaps     []string // why some CA may sign with an issuer whose CRL All lacks
	Siblings bool     // some sibling issues certificates
	Roots    Roots    // for this CA's report

	siblings []*trust.CRLs
	issuers  []*x509.Certificate // of the siblings' CRLs that are in use
	adoption adoption
}

// Lost is a sibling whose CRLs have expired or were never fetched. Proxies keep the other CRLs, so Envoy refuses its
// leaves while anything is revoked. Withdrawing those would lift every revocation.
type Lost struct {
	Name, Why string
	Expired   bool // all of its known issuers have expired, and with them its leaves
}

// Revoked reports whether a sibling has revoked a certificate.
func (s *Selection) Revoked(c *x509.Certificate) bool {
	return slices.ContainsFunc(s.siblings, func(crls *trust.CRLs) bool { return crls.Check(c) != nil })
}

// Holds reports whether proxies would get the CRLs of a revocation if only the other CAs were declared.
func (s *Selection) Holds() bool {
	return s.Undeclared && len(s.CRLs) == 0 && len(s.All.CRLs) > 0 && len(s.Disabled)+len(s.Missing) == 0
}

// Select returns the CRLs that proxies get. own has this CA's CRLs. Where no other CA can exist, the result is own.
// Otherwise it is own with the CRLs of all siblings, but only if every CA can have CRLs and something is revoked: empty
// CRLs give no protection, and would make Envoy refuse the workloads of a CA that was not declared. For that reason,
// held revocations do not count while the selection is Undeclared.
func (s *Set) Select(own Lists, b *trust.Bundle, t Topology, now time.Time) *Selection {
	if len(s.sources) == 0 && !t.ExternalRoot && !t.Hierarchy && len(t.Downstream) == 0 && !t.SPIRE {
		return &Selection{Lists: own, All: own}
	}
	mayShare := t.ExternalRoot && !t.Follows && len(s.sources) == 0
	out := &Selection{Undeclared: t.ParentHolds || (mayShare && !s.declared.Load()), Revoking: t.Orphaned}
	out.Adopted = s.adopted != nil && s.adopted.state.Load().good != nil
	if t.SPIRE {
		out.Disabled = append(out.Disabled, "SPIRE's bundle is followed, and SPIRE publishes no CRLs")
	}
	for _, id := range t.Downstream {
		if !slices.ContainsFunc(s.sources, func(src *source) bool { return src.Name == id }) {
			out.Disabled = append(out.Disabled,
				fmt.Sprintf("downstream server %s is not declared; add it to siblings under that name", id))
		}
	}
	crls, err := collect.TryMap(own.CRLs, x509.ParseRevocationList)
	if err != nil {
		out.Missing = append(out.Missing, fmt.Sprintf("this CA's CRLs do not parse: %v", err))
	}
	all := Lists{Issuers: slices.Clone(own.Issuers)}
	for _, src := range s.sources {
		st := src.state.Load()
		usable := out.add(src, st, b, now)
		for _, crl := range usable {
			if c := st.signerOf(crl); c != nil {
				out.issuers = append(out.issuers, c)
			}
			if i := indexOfIssuer(crls, crl); i < 0 {
				crls = append(crls, crl)
			} else if len(unlisted(crls[i], crl)) > 0 {
				out.Stale = append(out.Stale, fmt.Sprintf("sibling %s shares issuer %q with another CA, and "+
					"proxies use "+
					"one CRL per issuer: its revocations are not enforced here", src.Name, crl.Issuer))
			}
		}
		if len(usable) > 0 {
			all.Issuers = appendNew(all.Issuers, st.good.Issuers...)
		}
	}
	crls = s.addFormer(crls, &all, b, now)
	for _, crl := range crls {
		all.CRLs = append(all.CRLs, crl.Raw)
		out.Revoking = out.Revoking || len(crl.RevokedCertificateEntries) > 0
	}
	if len(own.CRLs) == 0 {
		if s.adopted != nil && s.adopted.state.Load().revokes() {
			out.adoption.unenforced = []string{"proxies get none of its CRLs while this CA signs none; see crl.off"}
		}
		return out
	}
	complete := len(out.Disabled) == 0 && len(out.Missing) == 0
	if len(s.sources) > 0 {
		// Agents would refuse the whole update, roots included.
		if _, err := all.verifyUpTo(trust.MaxIssuerCRLs, b, false, now); err != nil {
			if complete {
				out.Missing = append(out.Missing, fmt.Sprintf("the CRLs of all CAs together are unusable: %v", err))
			}
			all = own
			complete = false
		}
	}
	if s.adopted != nil {
		all = s.adopt(out, all, b, t, now)
		out.Revoking = out.Revoking || (out.adoption.revoking && len(out.adoption.harms) == 0)
		out.Undeclared = out.Undeclared || (mayShare && out.FileGap() != "")
	}
	out.All = all
	// Proxies get the CRLs only if every CA has some, and something is revoked that is not held back.
	if complete && out.Revoking && (!out.Undeclared || !t.Held) {
		out.Lists = all
	} else {
		out.Files = all
	}
	return out
}

func indexOfIssuer(crls []*x509.RevocationList, of *x509.RevocationList) int {
	return slices.IndexFunc(crls, func(have *x509.RevocationList) bool {
		return bytes.Equal(have.RawIssuer, of.RawIssuer) && bytes.Equal(have.AuthorityKeyId, of.AuthorityKeyId)
	})
}

// addFormer adds what siblings had revoked under issuers that they have dropped, and puts those issuers into all. In a
// root rotation, this CA may trust a root that a sibling has removed: it removes it later, or returns to it first.
func (s *Set) addFormer(
	crls []*x509.RevocationList, all *Lists, b *trust.Bundle, now time.Time,
) []*x509.RevocationList {
	for _, src := range s.sources {
		st := src.state.Load()
		if src.Server == "" || len(b.Roots()) < 2 {
			continue
		}
		for _, former := range st.former {
			usable, _ := former.current(b, true, now) // none once they have expired
			for _, crl := range usable {
				dropped := st.signerOf(crl) == nil && indexOfIssuer(crls, crl) < 0
				if dropped && len(crl.RevokedCertificateEntries) > 0 {
					crls = append(crls, crl)
					all.Issuers = appendNew(all.Issuers, former.Issuers...)
				}
			}
		}
	}
	return crls
}

// add returns a sibling's usable CRLs. A sibling with a problem is listed in Disabled, Stale, Missing or Lost.
func (s *Selection) add(src *source, st *state, b *trust.Bundle, now time.Time) []*x509.RevocationList {
	if src.NoCRL {
		s.Disabled = append(s.Disabled, fmt.Sprintf("sibling %s is declared with noCRL", src.Name))
		return nil
	}
	if st.awaitsRoot() {
		return nil
	}
	why := "they have not been loaded yet"
	if st.err != nil {
		why = fmt.Sprintf("updates have failed since %s: %v", text.Time(st.since), st.err)
	}
	if st.good != nil {
		if verified, err := st.good.verify(b, true, now); err == nil { // what it lists stays revoked, even if expired
			s.siblings = append(s.siblings, verified)
		}
		crls, err := st.good.current(b, src.Server != "", now)
		switch {
		case err == nil && st.err != nil:
			s.Stale = append(s.Stale, fmt.Sprintf("the last good CRLs of sibling %s are in use; %s", src.Name, why))
			return crls
		case err == nil:
			return crls
		case st.err == nil:
			why = err.Error()
		default:
			why = err.Error() + "; " + why
		}
	}
	// Missing turns off the proxies' CRLs, so it is only for a sibling that is known to have none. A server that merely
	// does not answer is lost.
	if st.good == nil && (src.Server == "" || errors.Is(st.err, errNoCRLs)) {
		s.Missing = append(s.Missing, fmt.Sprintf("sibling %s has no usable CRLs: %s", src.Name, why))
		return nil
	}
	s.Lost = append(s.Lost, Lost{src.Name, why, st.expired(now)})
	// A Chancery's CRL outlasts the certificates on it. Another CA's may not.
	mayOutlastCRL := src.Server == "" && !st.expired(now)
	s.Revoking = s.Revoking || (mayOutlastCRL && st.revokes())
	return nil
}

// unlisted returns the serials that b lists and a does not, in hex.
func unlisted(a, b *x509.RevocationList) (serials []string) {
	serialOf := func(e x509.RevocationListEntry) string { return e.SerialNumber.String() }
	listed := collect.Set(a.RevokedCertificateEntries, serialOf)
	for _, e := range b.RevokedCertificateEntries {
		if !listed[serialOf(e)] {
			serials = append(serials, fmt.Sprintf("%x", e.SerialNumber.Bytes()))
		}
	}
	return serials
}
