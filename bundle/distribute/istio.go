package distribute

import (
	"crypto/x509"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/chancery-project/chancery/bundle/siblings"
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

// Istio supplies the CRLs of Istio's proxies to their publisher.
type Istio struct {
	config   *Config
	sender   *sender
	sidecars *sidecarCRLs
	cutOff   *atomic.Pointer[func() bool] // reports whether the parent is unreachable; set by Hierarchy.Follows
}

// CRLs returns the current CRLs and their gaps. Lists is empty while they are held back, or some CA has none.
func (i Istio) CRLs() IstioCRLs {
	shared := i.sender.shared()
	s := shared.selection
	own := shared.lists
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
	for _, c := range i.config.state().CrossRecords().All() {
		if !slices.ContainsFunc(own.Bundle.All(), func(root *x509.Certificate) bool { return pki.ID(root) == c.Root }) {
			out.Abandoned = append(out.Abandoned, c.Root)
		}
	}
	if cutOff := i.cutOff.Load(); cutOff != nil && (*cutOff)() {
		out.Gaps = append(slices.Clip(out.Gaps), "the parent cannot be reached, so other clusters may have new issuers")
	}
	return out
}

// WaitFor makes the new issuers of this CA and of the others under its roots wait for sidecars.
func (i Istio) WaitFor(s Sidecars) { i.sidecars.state.Store(&s) }

// sidecarCRLs holds the state of the sidecars' CRLs, from the time that their publisher starts. The zero value is a CA
// without Istio.
type sidecarCRLs struct{ state atomic.Pointer[Sidecars] }

// loading reports whether Istio's sidecars may still lack the CRL of a known issuer.
func (c *sidecarCRLs) loading() bool {
	s := c.state.Load()
	return s != nil && (*s).Loading()
}

// unenforced returns why Istio's sidecars get no CRLs, or "".
func (c *sidecarCRLs) unenforced() string {
	if s := c.state.Load(); s != nil {
		return (*s).Unenforced()
	}
	return ""
}

var errSidecarsLoading = errors.New("kubelets may not have delivered its CRL to Istio's sidecars yet")
