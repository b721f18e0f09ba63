package document

import (
	"slices"
	"time"
)

// This file owns what an authority document knows of issuers that this server's root signed for servers below: whoever retires that
// root would cut off all that they serve. It refuses to forget one before its certificate has ended.

// DownstreamIssuers are those that one server has under one root.
type DownstreamIssuers struct {
	To    string    `json:"to"`    // SPIFFE ID that asked
	Root  string    `json:"root"`  // ID of the root above them
	Until time.Time `json:"until"` // when the last one has ended, or a while after
}

// RecordDownstream adds an issuer that ends at a time, and drops those that have ended. It reports whether that changes anything: each server has
// one entry under a root, which is moved by more than is needed, so that who asks again and again does not write each time.
func RecordDownstream(all []DownstreamIssuers, x DownstreamIssuers, now time.Time) (_ []DownstreamIssuers, changed bool) {
	i := slices.IndexFunc(all, func(o DownstreamIssuers) bool { return o.To == x.To && o.Root == x.Root })
	if i >= 0 && !all[i].Until.Before(x.Until) {
		return all, false
	}
	x.Until = x.Until.Add(x.Until.Sub(now) / 16).UTC()
	all = slices.DeleteFunc(slices.Clone(all), func(o DownstreamIssuers) bool {
		return o.To == x.To && o.Root == x.Root || now.After(o.Until.Add(time.Hour))
	})
	return append(all, x), true
}

// DownstreamUnder returns those under a root that have not ended at a time.
func DownstreamUnder(all []DownstreamIssuers, root string, at time.Time) []DownstreamIssuers {
	return slices.DeleteFunc(slices.Clone(all), func(o DownstreamIssuers) bool { return o.Root != root || !at.Before(o.Until) })
}
