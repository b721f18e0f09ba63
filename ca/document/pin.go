package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// ServerPin returns the CA pin, with which clients require every server to be endorsed by the bundle key.
func (d *Document) ServerPin(td trust.Domain) string { return d.OrEmpty(td).BundleKey.Pin() }

// MayShareRoot reports whether another CA may be under one of the roots: a root's key is kept elsewhere, or a
// downstream server has an unexpired issuer.
func (s *DomainState) MayShareRoot(now time.Time) bool {
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool { return a.Kind == KindRoot && !a.HasKey() }) ||
		slices.ContainsFunc(s.DownstreamIssuers, func(x DownstreamIssuers) bool { return now.Before(x.Until) }) ||
		slices.ContainsFunc(s.Downstream, func(x DownstreamServer) bool { return now.Before(x.Until) })
}
