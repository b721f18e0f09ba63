package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// EndorsedFormat is the first format that only servers with an endorsement by the bundle key can read.
const EndorsedFormat = 9

// ServerPin returns the CA pin, if clients can require every server to be endorsed by that key. It returns "" while a
// release without endorsements can still start on the document, because a rollback would then lock clients out.
func (d *Document) ServerPin(td trust.Domain) string {
	state := d.Of(td)
	if d.Format < EndorsedFormat || state == nil || state.BundleKey == nil {
		return ""
	}
	return trust.KeyFingerprint(state.BundleKey.Public)
}

// endEndorsements raises the bundle generation if a change lowers the format below EndorsedFormat. Agents accept a server
// without an endorsement again only on a newer bundle, which an earlier release then signs too.
func (d *Document) endEndorsements(before *Document) {
	if before.Format < EndorsedFormat || d.Format >= EndorsedFormat {
		return
	}
	for _, state := range d.Domains {
		state.Generation++
	}
}

// MayShareRoot reports whether another CA may be under one of the roots: a root's key is kept elsewhere, or a
// downstream server has an unexpired issuer.
func (s *DomainState) MayShareRoot(now time.Time) bool {
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool { return a.Kind == KindRoot && !a.HasKey() }) ||
		slices.ContainsFunc(s.Below, func(x DownstreamIssuers) bool { return now.Before(x.Until) }) ||
		slices.ContainsFunc(s.Downstream, func(x DownstreamServer) bool { return now.Before(x.Until) })
}
