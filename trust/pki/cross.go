package pki

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// A cross-certificate has the subject and key of a root, and another CA's signature. Sent after a chain, it lets a peer
// that has only that other CA verify the chain. A peer that has the root ignores it.

// crossMargin is how long before its expiry a cross-certificate is no longer sent, so that SVIDs expire first. Some
// verifiers reject a chain with an expired certificate that they do not need.
const crossMargin = 24 * time.Hour

// Servable reports whether a cross-certificate is valid, and will be for a day or for a sixth of its lifetime.
func Servable(c *x509.Certificate, now time.Time) bool {
	return !now.Before(c.NotBefore) && c.NotAfter.Sub(now) > min(crossMargin, c.NotAfter.Sub(c.NotBefore)/6)
}

// CrossCertificates returns the certificates in pool that extend a verified path beyond its root: a cross-certificate
// of that root, and then the CAs above it, without any self-signed one. The result is a single chain, because OpenSSL
// and BoringSSL try only one. Where several certificates fit, it takes the one that expires last.
func CrossCertificates(path, pool []*x509.Certificate, now time.Time) []*x509.Certificate {
	root := path[len(path)-1]
	below := len(path) - 1
	pool = slices.SortedStableFunc(slices.Values(pool),
		func(a, b *x509.Certificate) int { return b.NotAfter.Compare(a.NotAfter) })
	// line is the path without its root, and grows by one certificate at a time.
	line := slices.Clone(path[:below])
	follows := func(c *x509.Certificate) bool {
		if len(line) == below {
			return SameCA(c, root) && ID(c) == ID(root) && !c.Equal(root) // an intermediate may be the anchor
		}
		return Issued(c, line[len(line)-1])
	}
	for {
		i := slices.IndexFunc(pool, func(c *x509.Certificate) bool {
			return follows(c) && Servable(c, now) && extends(append(slices.Clip(line), c), pool, now)
		})
		if i < 0 {
			return line[below:]
		}
		line = append(line, pool[i])
	}
}

// extends reports whether the last certificate of a chain was signed by a CA outside it, and the chain is valid as far
// as pool shows. That CA may be missing from pool, as a root is once it has left the bundle. If pool has certificates
// with its name, one of them must verify the chain.
func extends(line, pool []*x509.Certificate, now time.Time) bool {
	last := line[len(line)-1]
	if slices.ContainsFunc(line, func(c *x509.Certificate) bool { return Issued(c, last) }) { // a root, or a loop
		return false
	}
	known := false
	for _, c := range pool {
		keyFits := len(last.AuthorityKeyId) == 0 || bytes.Equal(KeyID(c), last.AuthorityKeyId)
		named := bytes.Equal(c.RawSubject, last.RawIssuer) && !SameCA(c, last) && keyFits
		if named && Issued(c, last) && checkPath(append(slices.Clip(line), c), Names{}, now) == nil {
			return true
		}
		known = known || named
	}
	return !known && checkPath(line, Names{}, now) == nil
}

// Crosses reports whether a chain has a certificate of one of the roots, and so reaches any root above through it.
func Crosses(chain, roots []*x509.Certificate) bool {
	return slices.ContainsFunc(chain, func(c *x509.Certificate) bool {
		return slices.ContainsFunc(roots, func(r *x509.Certificate) bool { return SameCA(r, c) })
	})
}

// NearestRoot returns the key ID of the first root that an ordered chain reaches. If it reaches none, that is the ID
// that its last certificate names.
func NearestRoot(chain, roots []*x509.Certificate) []byte {
	for _, c := range chain {
		if own := rootsOfCA(c, roots); own != nil {
			return KeyID(own[0])
		}
	}
	return ParentID(chain[len(chain)-1], roots)
}

// ChainID returns an issuer's key ID followed by one byte, the number of certificates after the leaf. It tells the
// issuer's SVIDs with a cross-certificate from those without. See the message Reissue of the API.
func ChainID(issuerKeyID []byte, length int) []byte {
	return append(slices.Clip(issuerKeyID), byte(length))
}
