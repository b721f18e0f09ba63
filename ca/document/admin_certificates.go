package document

import (
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// AdminCertificate records a certificate that this CA gave to an admin or viewer. A stolen CA key can forge a chain but
// not this record, so the holder keeps access when the chain is tainted or its root is removed.
type AdminCertificate struct {
	Hash     string    `json:"hash"` // hex SHA-256 of the certificate
	Path     string    `json:"path"` // of its SPIFFE ID
	Issued   time.Time `json:"issued"`
	NotAfter time.Time `json:"notAfter"`
}

// Limits of the recorded certificates.
const (
	maxAdminCertificates = 256
	maxPerAdmin          = 8 // a further one replaces the identity's oldest
)

// ErrAdminCertificates means that no further certificate can be recorded until one expires.
var ErrAdminCertificates = fmt.Errorf("the limit of %d unexpired certificates is reached", maxAdminCertificates)

// AdminCertificates are the recorded certificates, oldest first.
type AdminCertificates []AdminCertificate

// Record records an admin's or a viewer's SVID. It forgets the records that had expired at earliest,
// which is the earliest that the true time can be if this clock is ahead.
func (all *AdminCertificates) Record(
	authorities Authorities, revocations Revocations, leaf *x509.Certificate, issued, earliest time.Time,
) error {
	issuer := authorities.Get(KindIssuer, hex.EncodeToString(leaf.AuthorityKeyId))
	if issuer == nil || issuer.Tainted != nil {
		return errors.New("its issuer is tainted or was removed")
	}
	if len(leaf.URIs) != 1 {
		return errors.New("it is not an SVID")
	}
	path := IdentityPath(leaf.URIs[0].String())
	// A record has only the time of issue. It would therefore count as revoked by a revocation with a later date, even
	// one that was stored before the certificate was issued.
	if revocations.coverAdmin("", path, issued) {
		return errors.New("a revocation with a later date would cover its record")
	}
	var kept []AdminCertificate
	ofIdentity := 0
	for _, c := range slices.Backward(*all) {
		if c.NotAfter.Before(earliest) {
			continue
		}
		if c.Path == path {
			ofIdentity++
		}
		if c.Path != path || ofIdentity < maxPerAdmin {
			kept = append(kept, c)
		}
	}
	if len(kept) >= maxAdminCertificates {
		return ErrAdminCertificates
	}
	slices.Reverse(kept)
	*all = append(kept, AdminCertificate{Hash(leaf.Raw), path, issued.UTC(), leaf.NotAfter.UTC()})
	return nil
}

// Find reports whether a certificate is recorded, and whether a revocation covers it. It applies the
// revocations themselves, because CRLs omit the certificates under a removed root.
func (all AdminCertificates) Find(revocations Revocations, leaf *x509.Certificate) (recorded, revoked bool) {
	hash := Hash(leaf.Raw)
	c := collect.FindPointer(all, func(c *AdminCertificate) bool { return c.Hash == hash })
	if c == nil {
		return false, false
	}
	serial := hex.EncodeToString(leaf.SerialNumber.Bytes())
	return true, revocations.coverAdmin(serial, c.Path, c.Issued)
}

// coverAdmin reports whether a revocation covers the certificate with this serial, identity path and time of issue.
func (all Revocations) coverAdmin(serial, path string, issued time.Time) bool {
	return slices.ContainsFunc(all, func(r Revocation) bool {
		switch {
		case r.Serial != "":
			return r.Serial == serial
		case r.SPIFFEID != "":
			return IdentityPath(r.SPIFFEID) == path && r.Covers(issued)
		}
		// The revocation is by time or by node. A record names no node, so only a revocation by time alone covers it.
		return r.Node == "" && r.Covers(issued)
	})
}
