package distribute

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// IstioCRLs is what the CRLs of Istio's proxies are made from. It is immutable.
type IstioCRLs struct {
	Bundle  *trust.Bundle  // nil before the first CRLs are signed
	Lists   siblings.Lists // of the issuers; empty if proxies must have none
	Idle    bool           // the roots are shared and nothing is revoked, so proxies need none of them now
	Adopted bool           // the CA's files have a ca-crl.pem, so the mesh's admin has chosen CRLs for sidecars
	Roots   [][]byte       // the CRLs of the roots
	Gaps    []string       // why some CA may sign with an issuer that Lists lacks
	// Abandoned has the IDs of the cross-signed roots that are not in Bundle. After a rollback, such a root is an
	// intermediate in Lists. It has no CRL, and needs none, because no workload presents its leaves.
	Abandoned []string
}

// Sidecars is the state of the CRLs that Istio's sidecars have.
type Sidecars interface {
	// Loading reports whether they may have CRLs that lack the one of a known issuer.
	Loading() bool
	// Unenforced returns why they get none, or "".
	Unenforced() string
}

// Istio is a Distributor as the publisher for Istio uses it.
type Istio struct{ d *Distributor }

// Istio returns the Distributor's methods for the publisher.
func (d *Distributor) Istio() Istio { return Istio{d} }

// CRLs returns the current CRLs and their gaps. Lists is empty while they are held back, or some CA has none.
func (i Istio) CRLs() IstioCRLs {
	d := i.d
	d.sent.mu.Lock()
	s := d.sent.selection.Load()
	own := d.sent.lists
	d.sent.mu.Unlock()
	if s == nil || own == nil {
		return IstioCRLs{}
	}
	out := IstioCRLs{Bundle: own.Bundle, Idle: len(s.CRLs) == 0, Roots: s.RootCRLs, Gaps: s.Gaps, Adopted: s.Adopted}
	if s.Holds() && s.Revoking {
		out.Gaps = []string{"the proxies' CRL is held back; see crl.held"}
		return out
	}
	if withheld := slices.Concat(s.Disabled, s.Missing); len(withheld) > 0 {
		out.Gaps = withheld
		return out
	}
	out.Lists = forConfigMap(s.All, own)
	for _, c := range d.state().CrossRecords().All() {
		if !slices.ContainsFunc(own.Bundle.All(), func(root *x509.Certificate) bool { return pki.ID(root) == c.Root }) {
			out.Abandoned = append(out.Abandoned, c.Root)
		}
	}
	if cutOff := d.sent.cutOff.Load(); cutOff != nil && (*cutOff)() {
		out.Gaps = append(slices.Clip(out.Gaps), "the parent cannot be reached, so other clusters may have new issuers")
	}
	return out
}

// WaitFor makes the new issuers of this CA and of the others under its roots wait for sidecars.
func (i Istio) WaitFor(s Sidecars) { i.d.sent.sidecars.Store(&s) }

// SidecarsLoading reports whether Istio's sidecars may still lack the CRL of a known issuer. It is false without Istio.
func (d *Distributor) SidecarsLoading() bool {
	s := d.sent.sidecars.Load()
	return s != nil && (*s).Loading()
}

func (d *Distributor) sidecarsUnenforced() string {
	if s := d.sent.sidecars.Load(); s != nil {
		return (*s).Unenforced()
	}
	return ""
}

var errSidecarsLoading = errors.New("kubelets may not have delivered its CRL to Istio's sidecars yet")

// hierarchyGaps says which CAs of a hierarchy may sign with an issuer whose CRL is not known here.
func hierarchyGaps(s *document.DomainState, now time.Time) (gaps []string) {
	if s.Parent != nil {
		gaps = collect.Map(s.Parent.Gaps, func(why string) string { return "at the parent, " + why })
	}
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Counts(now) && !coversCluster(x, now) {
			gaps = append(gaps, fmt.Sprintf("cluster %s has sent no current CRL of its issuer", s.Downstream.Name(x)))
		}
	}
	return gaps
}

// coversCluster reports whether the parent has a current CRL of every issuer with which a cluster may sign.
func coversCluster(x *document.DownstreamServer, now time.Time) bool {
	if len(x.CRLs) == 0 {
		return false
	}
	newest := slices.MaxFunc(x.CRLs, func(a, b document.IssuerCRL) int { return a.Until.Compare(b.Until) })
	issuer, err := x509.ParseCertificate(newest.Chain[0])
	if err != nil || !now.Before(newest.Next) {
		return false
	}
	// The cluster's Until is up to a sixteenth of the lifetime after the expiry of the last issuer that it got. A gap
	// of more than an eighth therefore means a newer issuer, whose CRL is missing. The cluster may sign with that once
	// the known issuer must be renewed.
	hasNewer := x.Until.Sub(issuer.NotAfter) > pki.Lifetime(issuer)/8
	return !hasNewer || !siblings.MustRenew(issuer, now)
}
