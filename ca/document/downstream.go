package document

import (
	"slices"
	"time"
)

// DownstreamIssuers records the issuers that one downstream CA has under one root. They are recorded before they are
// handed out. Retiring the root before they expire would cut off that CA, which pins it.
type DownstreamIssuers struct {
	To    string    `json:"to"`    // SPIFFE ID of the requester
	Root  string    `json:"root"`  // ID of their root
	Until time.Time `json:"until"` // when the last one expires, or somewhat later
}

// RecordDownstream records an issuer, drops the entries that expired over an hour ago, and reports whether anything
// changed. Each CA has one entry per root. Until is extended by a sixteenth of the remaining lifetime, so that repeated
// requests do not each cause a write.
func RecordDownstream(
	all []DownstreamIssuers, x DownstreamIssuers, now time.Time,
) (_ []DownstreamIssuers, changed bool) {
	i := slices.IndexFunc(all, func(o DownstreamIssuers) bool { return o.To == x.To && o.Root == x.Root })
	if i >= 0 && !all[i].Until.Before(x.Until) {
		return all, false
	}
	x.Until = x.Until.Add(x.Until.Sub(now) / 16).UTC()
	all = slices.DeleteFunc(slices.Clone(all), func(o DownstreamIssuers) bool {
		return (o.To == x.To && o.Root == x.Root) || now.After(o.Until.Add(time.Hour))
	})
	return append(all, x), true
}

// DownstreamUnder returns the entries under a root that have not expired at the given time.
func DownstreamUnder(all []DownstreamIssuers, root string, at time.Time) []DownstreamIssuers {
	return slices.DeleteFunc(slices.Clone(all),
		func(o DownstreamIssuers) bool { return o.Root != root || !at.Before(o.Until) })
}
