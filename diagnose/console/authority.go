package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"net/url"
	"slices"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// maxDepth is the deepest indentation in the style sheet.
const maxDepth = 4

// certificate is a row of the CA chain.
type certificate struct {
	health.Certificate
	KeyStore string // empty if the server does not hold the key
	Parent   string // empty at the top of a tree
	Depth    int

	parsed *x509.Certificate
}

// authority is the data of the page that shows the CA's certificates and JWT keys.
type authority struct {
	Chain []certificate
	JWT   *adminv1.JWTKeyList
}

func loadAuthority(_ context.Context, visit *Visit, _ url.Values) (any, error) {
	return &authority{Chain: chainOf(visit.State()), JWT: visit.Replicas[0].JWTKeys}, nil
}

// chainOf returns the CA certificates as a forest: each follows the one that signed it, and those in use come first.
func chainOf(s *health.State) []certificate {
	var all []certificate
	for _, c := range s.Certs {
		row := certificate{Certificate: c}
		row.parsed, _ = x509.ParseCertificate(c.DER) // status.StateOf has parsed it
		row.KeyStore = collect.Find(s.Keys, func(k health.Key) bool { return k.Name == c.Name() }).Store
		all = append(all, row)
	}
	kinds := []string{health.KindRoot, health.KindIntermediate, health.KindIssuer, health.KindServer}
	rank := func(c certificate) int {
		if c.InUse {
			return slices.Index(kinds, c.Kind)
		}
		return len(kinds) + slices.Index(kinds, c.Kind)
	}
	slices.SortStableFunc(all, func(a, b certificate) int { return cmp.Compare(rank(a), rank(b)) })
	// place appends a certificate to the tree, followed by all that it has signed.
	var tree []certificate
	placed := make([]bool, len(all))
	var place func(i int, parent string, depth int)
	place = func(i int, parent string, depth int) {
		if placed[i] {
			return
		}
		placed[i] = true
		all[i].Parent = parent
		all[i].Depth = min(depth, maxDepth)
		tree = append(tree, all[i])
		for j := range all {
			if all[j].isSignedBy(all[i]) {
				place(j, all[i].Kind+" "+short(all[i].ID), depth+1)
			}
		}
	}
	for i := range all {
		if !slices.ContainsFunc(all, all[i].isSignedBy) {
			place(i, "", 0)
		}
	}
	for i := range all { // certificates that cross-sign each other
		place(i, "", 0)
	}
	return tree
}

// isSignedBy reports whether parent issued c, judging by names and key identifiers alone. A root has no parent, because
// it is a trust anchor whoever signed it.
func (c certificate) isSignedBy(parent certificate) bool {
	own := c.parsed
	other := parent.parsed
	lacksKeyID := len(own.AuthorityKeyId) == 0 || len(other.SubjectKeyId) == 0
	keyFits := lacksKeyID || bytes.Equal(own.AuthorityKeyId, other.SubjectKeyId)
	return c.Kind != health.KindRoot && own != other && keyFits && bytes.Equal(own.RawIssuer, other.RawSubject)
}
