package jwtkeys

import (
	"encoding/json"
	"encoding/json/jsontext"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// FollowedKeys returns the JWT keys of a followed bundle.
func FollowedKeys(f *document.Followed) (keys []spiffebundle.Key) {
	for _, jwk := range f.JWTKeys {
		var header struct {
			ID string `json:"kid"`
		}
		if json.Unmarshal(jwk, &header) == nil {
			keys = append(keys, spiffebundle.Key{Use: spiffebundle.UseJWT, ID: header.ID, JWK: jsontext.Value(jwk)})
		}
	}
	return keys
}

// WorkloadBundles is SPIFFEBundles with the followed roots and JWT keys, for those who verify workloads.
func WorkloadBundles(doc *document.Document, td trust.Domain, hint time.Duration) ([]*spiffebundle.Bundle, error) {
	all, err := SPIFFEBundles(doc, td, hint)
	if err != nil || doc.Of(td).Followed == nil {
		return all, err
	}
	own, err := doc.Bundle(td)
	if err != nil {
		return nil, err
	}
	b := all[0]
	b.Roots = own.ForPeers().Roots()
	b.Keys = slices.Concat(b.Keys, FollowedKeys(doc.Of(td).Followed))
	slices.SortFunc(b.Keys, func(x, y spiffebundle.Key) int { return strings.Compare(x.ID, y.ID) })
	return all, nil
}

// awaitsSPIRE reports whether a prepared key must wait because SPIRE's workloads would reject its tokens. That cannot
// be known if the followed bundle has only roots.
func awaitsSPIRE(s *document.DomainState, k *document.JWTKey, now time.Time) bool {
	if k.State != document.JWTPrepared || s.Followed == nil || len(s.Followed.JWTKeys) == 0 {
		return false
	}
	seen, has := s.Followed.Ours[k.ID]
	return !has || now.Sub(seen) < phases.SPIRELead
}
