package federation

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust/pki"
)

// Problems reports the endpoints that serve keys, none of which is usable. A bundle without any entry is not reported,
// because that is how a peer withdraws a trust domain. It also reports roots that name another trust domain, and
// bundles that expire.
func (d *Controller) Problems() (all []health.Finding) {
	for td, f := range d.known().byDomain {
		if f.bundle != nil {
			all = append(all, health.Warn("federation.other-domain", "trust domain "+td.String(),
				"may have the bundle of another", pki.OfOtherDomains(td.String(), f.bundle.Roots)...)...)
			fetched := d.peers.Load().relation[td] != nil || f.stored.Fetched() || f.stored.Inherited()
			all = append(all, expiryProblems("trust domain "+td.String(), f.bundle.Roots, fetched, time.Now())...)
		}
		value, _ := d.skipped.Load(td)
		why, _ := value.([]string)
		if len(why) == 0 || f.bundle == nil || len(f.bundle.Roots)+len(f.bundle.Keys) > 0 {
			continue
		}
		all = append(all, health.Found("federation.failing", health.Warning, "trust domain "+td.String(),
			"has no usable key, so none of its workloads is accepted; its URL must serve a SPIFFE "+
				"bundle, not a plain JWK Set: %.200s", why[0]))
	}
	all = append(all, d.inheritanceProblems()...)
	slices.SortStableFunc(all, func(a, b health.Finding) int { return strings.Compare(a.Subject, b.Subject) })
	return all
}
