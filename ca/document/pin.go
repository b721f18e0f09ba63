package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// endorsedFormat is read only by servers that show an endorsement by the bundle key. It adds no field.
const endorsedFormat = 10

// ServerPin returns the CA pin, if clients can require every server to be endorsed by that key. It returns "" while a
// release without endorsements can still start on the document, because a rollback would then lock clients out.
func (d *Document) ServerPin(td trust.Domain) string {
	state := d.Of(td)
	if d.Format < endorsedFormat || state == nil || state.BundleKey == nil {
		return ""
	}
	return trust.KeyFingerprint(state.BundleKey.Public)
}

// MayShareRoot reports whether another CA may be under one of the roots: a root's key is kept elsewhere, or a
// downstream server has an unexpired issuer.
func (s *DomainState) MayShareRoot(now time.Time) bool {
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool { return a.Kind == KindRoot && !a.HasKey() }) ||
		slices.ContainsFunc(s.Below, func(x DownstreamIssuers) bool { return now.Before(x.Until) })
}
