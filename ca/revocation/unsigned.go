package revocation

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// withoutSigner describes the valid certificates whose issuer is none of the signers, as after a restore from before
// that issuer. No CRL lists them.
func withoutSigner(all []Certificate, signers []authority.CRLSigner, issuers issuerSet, now time.Time) (out []string) {
	known := collect.Set(signers, func(s authority.CRLSigner) string { return s.ID })
	known[""] = true
	byIssuer := map[string]gap{}
	for _, c := range all {
		// Only a revocation by serial matches a certificate under a removed root. Its own replica knows its age.
		issued := time.Unix(0, c.issued)
		untrusted := issuers.underRemovedRoot(c.Issuer, issued) || issuers.underRetiringRoot(c.Issuer, issued)
		if !known[c.Issuer] && !untrusted && now.Before(c.NotAfter) {
			byIssuer[c.Issuer] = byIssuer[c.Issuer].plus(gap{count: 1, until: c.NotAfter})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byIssuer)) {
		g := byIssuer[id]
		out = append(out, fmt.Sprintf("issuer %s is no longer one of this CA's, so no CRL can list %s of it, valid "+
			"until %s at the latest. %s", id, text.Count(g.count, "certificate"), text.Time(g.until), replaceRoot))
	}
	return out
}
