package xds

import (
	"slices"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
)

// Diff is the difference between what a client has and what it should have. The owner builds it by calling Offer or
// Withdraw for the subscribed names, in name order. Both update the entry, so the Diff then counts as sent.
type Diff struct {
	Full    []*Resource // all resources of the subscription
	Changed []*Resource // those that the client does not have yet
	Removed []string    // names whose resource no longer exists
	Absent  []string    // names that the client asked for and that do not exist, each reported once

	// Resolved is set by the owner unless every name is still pending. A request for pending names only is not
	// answered, so that the client keeps waiting.
	Resolved bool
}

// Offer records the current resource of an entry, and reports whether it is new to the client.
func (d *Diff) Offer(e *Entry, r *Resource) (changed bool) {
	d.Full = append(d.Full, r)
	if changed = e.Sent == nil || e.Sent.Version != r.Version; changed {
		d.Changed = append(d.Changed, r)
	}
	e.Sent = r
	e.Reported = false
	return changed
}

// Withdraw records that a name has no resource, and reports whether the client had one.
func (d *Diff) Withdraw(e *Entry, name string) (removed bool) {
	switch {
	case e.Sent != nil:
		e.Sent = nil
		e.Reported = true
		d.Removed = append(d.Removed, name)
		return true
	case e.Explicit && !e.Reported:
		e.Reported = true
		d.Absent = append(d.Absent, name)
	}
	return false
}

func (d *Diff) empty() bool { return len(d.Changed)+len(d.Removed)+len(d.Absent) == 0 }

// Response returns the state-of-the-world response for a Diff, or nil if none is needed. A request that changed the
// names is answered even if no resource changed. The results of record are passed to Owner.OnAnswer.
func (s *Subscription[E, R]) Response(d Diff, record func(*Resource) R) *discoveryv3.DiscoveryResponse {
	if d.empty() && !(s.due && d.Resolved) {
		return nil
	}
	s.due = false
	resp := s.typ.Snapshot(d.Full)
	resp.Nonce = s.launch(d.Full, record)
	return resp
}

// DeltaResponse is like Response for a delta stream.
func (s *Subscription[E, R]) DeltaResponse(d Diff, record func(*Resource) R) *discoveryv3.DeltaDiscoveryResponse {
	if d.empty() {
		return nil
	}
	resp := &discoveryv3.DeltaDiscoveryResponse{
		TypeUrl:           s.typ.URL,
		SystemVersionInfo: s.typ.Version(d.Full),
		RemovedResources:  slices.Concat(d.Removed, d.Absent),
		Nonce:             s.launch(d.Changed, record),
	}
	for _, r := range d.Changed {
		resp.Resources = append(resp.Resources, &discoveryv3.Resource{
			Name: r.Name, Version: r.Version, Resource: r.Packed,
		})
	}
	return resp
}

// launch records the resources of a response until the client answers it, and returns the response's nonce.
func (s *Subscription[E, R]) launch(resources []*Resource, record func(*Resource) R) (nonce string) {
	sent := make([]R, len(resources)) // never nil: a response without resources is answered too
	for i, r := range resources {
		sent[i] = record(r)
	}
	return s.flights.Launch(sent)
}
