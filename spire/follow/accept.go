package follow

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Reasons for refusing a bundle. They are in errors and in the audit log.
const (
	ReasonInvalid      = "BUNDLE_INVALID"
	ReasonTooLarge     = "BUNDLE_TOO_LARGE"
	ReasonEmpty        = "BUNDLE_EMPTY"
	ReasonOlder        = "BUNDLE_OLDER"
	ReasonOtherDomain  = "BUNDLE_OF_OTHER_DOMAIN"
	ReasonEndpoint     = "ENDPOINT_INVALID"
	ReasonFetch        = "FETCH_FAILED"
	ReasonNotFollowing = "NOT_FOLLOWING"
	ReasonMigrating    = "MIGRATION_IN_PROGRESS"
)

const (
	// maxRoots and maxKeys leave room for this CA's own in a bundle.
	maxRoots = 64
	maxKeys  = 64
	maxBytes = 128 << 10
)

// parse reads a SPIFFE bundle in JSON, or roots in PEM.
func parse(td trust.Domain, data []byte) (*spiffebundle.Bundle, error) {
	b, err := federation.ParseBundle(td, data)
	if err != nil {
		return nil, access.Reject(ReasonInvalid,
			"%v; expected the output of `spire-server bundle show -format spiffe`", err)
	}
	return b, nil
}

// accept validates SPIRE's bundle, and returns the record to store, without its source.
//
// SPIRE is given this CA's roots and keys and cannot remove them, so they come back in its bundle. They are not stored
// as SPIRE's, or they would outlive a rotation or a taint. Followed.Ours only records since when SPIRE has had them.
func accept(s *document.DomainState, b *spiffebundle.Bundle, force bool, now time.Time) (*document.Followed, error) {
	previous := s.Followed
	if previous == nil {
		previous = &document.Followed{Retired: formerRoots(s)}
	}
	if b.Sequence < previous.Sequence && !force {
		return nil, access.Reject(ReasonOlder, "the bundle has sequence number %d, and %d was already accepted; "+
			"if SPIRE was restored or recreated, run `chancery spire follow --force FILE`", b.Sequence, previous.Sequence)
	}
	f := &document.Followed{Sequence: b.Sequence, Retired: previous.Retired, Ours: map[string]time.Time{}}
	markOurs := func(id string) {
		f.Ours[id] = previous.Ours[id]
		if f.Ours[id].IsZero() {
			f.Ours[id] = now.UTC()
		}
	}
	var theirs []*x509.Certificate
	size := 0
	for _, root := range b.Roots {
		id := pki.ID(root)
		if s.Authorities.Get(document.KindRoot, id) != nil || slices.Contains(f.Retired, id) || generated(root) {
			markOurs(id)
		} else {
			theirs = append(theirs, root)
			f.Roots = append(f.Roots, root.Raw)
			size += len(root.Raw)
		}
	}
	for _, k := range b.Keys {
		switch {
		case k.Use != spiffebundle.UseJWT: // not a key for JWT-SVIDs
		case s.JWTKeys.Get(k.ID) != nil:
			markOurs(k.ID)
		case !jwtkeys.KeyID.MatchString(k.ID): // a key with an ID in Chancery's form is not SPIRE's
			jwk, err := normalize(k)
			if err != nil {
				return nil, err
			}
			f.JWTKeys = append(f.JWTKeys, jwk)
			size += len(jwk)
		}
	}
	switch {
	case len(b.Roots) == 0 || len(f.Roots)+len(f.JWTKeys) == 0:
		return nil, access.Reject(ReasonEmpty, "the bundle has no root, or nothing but this CA's roots and keys; "+
			"to stop trusting SPIRE, run `chancery spire drop`")
	case len(f.Roots) > maxRoots || len(f.JWTKeys) > maxKeys || size > maxBytes:
		return nil, access.Reject(ReasonTooLarge, "the bundle has %d roots and %d JWT keys in %d bytes; "+
			"the limits are %d, %d and %d", len(f.Roots), len(f.JWTKeys), size, maxRoots, maxKeys, maxBytes)
	case !force && ofOtherDomain(theirs, previous, b.Domain):
		return nil, access.Reject(ReasonOtherDomain, "the roots name %.300s, not %s; federate with another trust "+
			"domain, or add --force if they are those of SPIRE's upstream CA", theirs[0].URIs[0], b.Domain.URI())
	}
	return f, nil
}

// generated reports whether a root has the name that a Chancery server or ceremony gives it. This recognizes former
// roots that the document no longer records, as after a restore.
func generated(root *x509.Certificate) bool {
	suffix, is := strings.CutPrefix(root.Subject.CommonName, "chancery root ")
	return is && strings.HasPrefix(pki.ID(root), suffix)
}

// formerRoots returns the IDs of the roots that past rotations name and that have left the document.
func formerRoots(s *document.DomainState) (ids []string) {
	named := func(r *document.Rotation) {
		for _, id := range []string{r.FromRoot, r.ToRoot} {
			if id != "" && s.Authorities.Get(document.KindRoot, id) == nil && !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	if s.Rotation != nil {
		named(s.Rotation)
	}
	for i := range s.Past {
		named(&s.Past[i].Rotation)
	}
	return ids
}

// ofOtherDomain reports whether the bundle seems to be that of another trust domain: it has roots, none was accepted
// before, and the only URI of each names another trust domain.
func ofOtherDomain(roots []*x509.Certificate, previous *document.Followed, td trust.Domain) bool {
	other := func(u *url.URL) bool { return u.Scheme == "spiffe" && u.Host != td.String() }
	return len(roots) > 0 && !slices.ContainsFunc(roots, func(root *x509.Certificate) bool {
		return len(root.URIs) != 1 || !other(root.URIs[0]) ||
			slices.ContainsFunc(previous.Roots, func(der []byte) bool { return bytes.Equal(der, root.Raw) })
	})
}

// normalize encodes a key in one form, whatever its source.
func normalize(k spiffebundle.Key) (json.RawMessage, error) {
	var jwk jose.JSONWebKey
	if jwk.UnmarshalJSON(k.JWK) != nil || !jwk.Valid() || !jwk.IsPublic() {
		return nil, access.Reject(ReasonInvalid, "JWT key %.80q is not a valid public key", k.ID)
	}
	return jose.JSONWebKey{Key: jwk.Key, KeyID: k.ID, Use: spiffebundle.UseJWT}.MarshalJSON()
}

// verifier returns the roots that verify SPIRE's endpoint. Those are SPIRE's own or, if it has none, the untainted
// roots that it shares with this CA. A tainted root would let a thief add roots that outlast the rotation.
func verifier(s *document.DomainState, f *document.Followed, td trust.Domain) (*trust.Bundle, error) {
	roots, err := f.Certificates()
	if err != nil {
		return nil, err
	}
	for id := range f.Ours {
		if a := s.Authorities.Get(document.KindRoot, id); len(f.Roots) == 0 && a != nil && a.Tainted == nil {
			root, err := a.X509()
			if err != nil {
				return nil, err
			}
			roots = append(roots, root)
		}
	}
	return trust.NewBundle(td, 0, roots)
}
