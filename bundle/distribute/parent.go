package distribute

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// A downstream server's CRLs reach the other clusters through its parent. The parent's state includes them, and so
// confirms what the others get.

// awaitParent waits until the parent has all revoked certificates of this CA, or ctx is canceled.
func (d *Distributor) awaitParent(ctx context.Context) {
	for {
		next := d.config.Authority.NextDocument()
		if d.parentGap() == "" || !clock.Await(ctx, next) {
			return
		}
	}
}

// parentGap says how many of this CA's revoked certificates the parent's CRLs lack, or "". It compares entries, because
// a CRL is signed again without a change, and each replica signs its own.
func (d *Distributor) parentGap() string {
	s := d.state()
	own := d.lists()
	if s.Parent == nil || own == nil {
		return ""
	}
	var theirs [][]byte
	for _, c := range s.Parent.CRLs {
		if s.Authorities.Get(document.KindIssuer, c.Issuer) != nil {
			theirs = append(theirs, c.CRL)
		}
	}
	lacking := map[string]bool{}
	for a := range s.Authorities.OfKind(document.KindIssuer) {
		issuer, err := a.X509()
		if err != nil || time.Now().After(issuer.NotAfter) {
			continue
		}
		confirmed := serialsOf(issuer, theirs)
		for serial := range serialsOf(issuer, own.CRLs) {
			if !confirmed[serial] {
				lacking[serial] = true
			}
		}
	}
	if len(lacking) == 0 {
		return ""
	}
	return fmt.Sprintf("the parent has not confirmed %s, which the other clusters may still accept; see "+
		"`chancery status` here and at the parent", text.Count(len(lacking), "revoked certificate"))
}

// serialsOf returns the serial numbers that an issuer's CRLs list.
func serialsOf(issuer *x509.Certificate, crls [][]byte) map[string]bool {
	serials := map[string]bool{}
	for _, der := range crls {
		list, err := x509.ParseRevocationList(der)
		if err != nil || !bytes.Equal(list.AuthorityKeyId, pki.KeyID(issuer)) {
			continue
		}
		for _, e := range list.RevokedCertificateEntries {
			serials[string(e.SerialNumber.Bytes())] = true
		}
	}
	return serials
}
