// Package csrtest has stand-ins for the components around a csr.Service, for tests that run no whole server.
package csrtest

import (
	"cmp"
	"crypto/x509"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/trust"
)

// Authority is a csr.Authority with one trust domain, whose issuer the test chooses for each call.
type Authority struct {
	Domain trust.Domain
	Issuer func() (*ca.Issuer, error)

	last atomic.Pointer[authority.Pair]
}

// CurrentDomain implements csr.Authority.
func (a *Authority) CurrentDomain() trust.Domain { return a.Domain }

// Issuers implements csr.Authority.
func (a *Authority) Issuers() (*authority.Pair, error) {
	i, err := a.Issuer()
	if err != nil {
		return nil, err
	}
	p := a.last.Load()
	if p == nil || p.First.Issuer != i {
		p = authority.SinglePair(i)
		a.last.Store(p)
	}
	return p, nil
}

// Distributor is a csr.Distributor whose answers a test may set. In the zero value, nothing is revoked or tainted.
type Distributor struct {
	OnRevoked     func() *revocation.Set
	OnTainted     func(*x509.Certificate) bool
	OnCheckpoints func() []string
	ForeignIssuer bool // no issuer is the CA's own
}

// nothingRevoked is the answer if OnRevoked gives none.
var nothingRevoked = revocation.NewSet(nil, nil, true)

// Revoked implements csr.Distributor.
func (d *Distributor) Revoked() *revocation.Set {
	if d.OnRevoked == nil {
		return nothingRevoked
	}
	return cmp.Or(d.OnRevoked(), nothingRevoked)
}

// Tainted implements csr.Distributor.
func (d *Distributor) Tainted(c *x509.Certificate) bool { return d.OnTainted != nil && d.OnTainted(c) }

// OwnIssuer implements csr.Distributor.
func (d *Distributor) OwnIssuer(*x509.Certificate) bool { return !d.ForeignIssuer }

// Endorse implements csr.Distributor.
func (d *Distributor) Endorse(*x509.Certificate) []byte { return nil }

// Checkpoints implements csr.Distributor.
func (d *Distributor) Checkpoints() []string {
	if d.OnCheckpoints == nil {
		return nil
	}
	return d.OnCheckpoints()
}
