package document

import (
	"crypto/x509"
	"encoding/hex"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// CrossSigning decides which cross-certificates the SVIDs carry. It is valid until the state changes.
type CrossSigning struct {
	records     CrossRecords
	authorities Authorities
	rotation    *Rotation // in progress, or nil
	past        PastRotations
	taints      Taints
}

// Certificates returns the cross-certificates that are sent after an issuer's path. There are none if any of them
// involves a tainted key, or leads to a root of another trust domain. The list stops before the first certificate that
// is not valid or is about to expire.
func (x CrossSigning) Certificates(issuer *Authority, now time.Time) []*x509.Certificate {
	_, cross, _ := issuer.split()
	if len(cross) == 0 { // the CA may have signed one itself
		if c := x.Servable(issuer.RootID(), now); c != nil && !c.Stopped {
			cross, _ = parsed.certificates(c.Certificate)
		}
		return cross
	}
	if x.taints.CheckUntainted(cross...) != nil {
		return nil
	}
	ever := x.taints.Ever()
	for _, c := range cross {
		// The key identifier may be absent, so a root whose signature verifies takes precedence.
		signer := hex.EncodeToString(c.AuthorityKeyId)
		for _, root := range x.authorities.roots() {
			if pki.Issued(root, c) {
				signer = pki.ID(root)
			}
		}
		root := x.authorities.Get(KindRoot, signer)
		otherDomain := root != nil && root.Domain != issuer.Domain
		tainted := ever[string(KindRoot)+signer] != nil || ever[string(KindIssuer)+signer] != nil
		mayBeTainted := signer == "" && len(ever) > 0 // an unknown signer could be any of the tainted authorities
		if otherDomain || tainted || mayBeTainted {
			return nil
		}
	}
	if i := slices.IndexFunc(cross, func(c *x509.Certificate) bool { return !pki.Servable(c, now) }); i >= 0 {
		return cross[:i]
	}
	return cross
}

// Servable returns the record of the cross-certificate that new SVIDs under a root carry unless it is stopped, or nil.
// Trial certificates carry none, because a probe must show that a listener has the new root itself.
func (x CrossSigning) Servable(root string, now time.Time) *CrossSigned {
	if r := x.rotation; r != nil && r.ToRoot == root && !r.HasSigned() {
		return nil
	}
	return x.usableCross(root, now)
}

// Next is Servable for the root that the rotation in progress leads to, also before that root signs.
func (x CrossSigning) Next(now time.Time) *CrossSigned {
	if x.rotation == nil || x.rotation.Kind != KindRoot {
		return nil
	}
	return x.usableCross(x.rotation.ToRoot, now)
}

// usableCross returns the record of a root's cross-certificate if SVIDs could carry it now, and otherwise nil. They
// cannot outside its period of use, while any authority is tainted, or if its signer ever was.
func (x CrossSigning) usableCross(root string, now time.Time) *CrossSigned {
	c, cert := x.records.of(root)
	if c == nil || x.authorities.Get(KindRoot, root) == nil || !now.Before(c.Until) || now.Before(cert.NotBefore) {
		return nil
	}
	compromised := len(x.authorities.Tainted()) > 0 || x.taints.Ever()[string(KindRoot)+c.Signer] != nil
	if compromised {
		return nil
	}
	return c
}

// RequiredSince returns a time after which every program that loaded the roots got the given root, which an earlier
// rotation has established. That is when the last phase of that rotation began or, if it is forgotten, that of the
// oldest rotation that is remembered. The time is zero if the root's cross-certificate was never served, because no
// program can then have kept working without the root.
func (x CrossSigning) RequiredSince(root string) (since time.Time) {
	if c, _ := x.records.of(root); c == nil || c.NeverServed() {
		return since
	}
	// Past is newest first. Beyond MaxPast it has gaps.
	for _, p := range x.past[:min(len(x.past), MaxPast)] {
		since = p.Since
		if p.ToRoot == root && p.FromRoot != root {
			break
		}
	}
	return since
}

// outdatedChains returns the IDs of the chains that SVIDs carried before a recent stop or resume of a
// cross-certificate. Each is a pki.ChainID, in hex.
func (x CrossSigning) outdatedChains(now time.Time) (ids []string) {
	for _, a := range x.authorities {
		c := x.Servable(a.RootID(), now)
		if a.Kind != KindIssuer || c == nil || now.Sub(c.Changed).Abs() > chainChangeTime {
			continue
		}
		path, err := a.Path()
		if err != nil {
			continue
		}
		length := len(path)
		if c.Stopped { // before the stop, the chain also had the cross-certificate
			length++
		}
		ids = append(ids, hex.EncodeToString(pki.ChainID(pki.KeyID(path[0]), length)))
	}
	return ids
}
