package ecds

import (
	"slices"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/sds/xds"
)

// A proxy that rejects a filter keeps the previous one, which lacks any new denial. It is therefore sent a substitute
// that allows nothing that the rejected filter denies: first one without regular expressions, and if it rejects that
// too, one that denies everything. The rejection stays in the workload's State.

// restricting are the filters that deny requests by their own rules.
var restricting = []string{
	envoy.HTTPCustom, envoy.HTTPDeny, envoy.HTTPAllow, envoy.TCPCustom, envoy.TCPDeny, envoy.TCPAllow,
	envoy.PrecheckDeny, envoy.PrecheckAllow,
}

// substitutes are the replacements for a rejected filter that the proxy has not rejected yet. The first is current.
type substitutes struct {
	left []*resource // the least strict first
	sent bool        // left[0] has been sent
}

// substitutesFor returns the substitutes of a rejected filter. Only the restricting filters have any.
func substitutesFor(rejected *resource) (s substitutes) {
	filter, in, _ := parse(rejected.Name)
	if !slices.Contains(restricting, filter) {
		return s
	}
	stricter := between(filter, in, rejected, rejected, func(_, f *anypb.Any) (*anypb.Any, error) {
		return envoy.Stricter(f)
	})
	closed, _ := deny(filter, in)
	s.left = slices.DeleteFunc([]*resource{stricter, closed}, func(r *resource) bool {
		return r == nil || r.Version == rejected.Version
	})
	return s
}

// send adds a filter to d, or its substitute if the proxy has rejected it.
func (sub *subscription) send(d *xds.Diff, e *entry, r *resource) {
	s := &e.substitutes
	if d.Offer(&e.Entry, r) {
		sub.sends++
		e.sentSeq = sub.sends
		e.rejected = ""
		*s = substitutes{}
	}
	if len(s.left) == 0 {
		return
	}
	d.Full[len(d.Full)-1] = s.left[0]
	if !s.sent {
		sub.server.logger(sub.peer).Warn("sending a stricter filter in place of the rejected one",
			"node", sub.Node, "resource", r.Name, "deniesEverything", len(s.left) == 1)
		sub.sends++
		e.sentSeq = sub.sends
		s.sent = true
		d.Changed = append(d.Changed, s.left[0])
	}
}

// substituteAnswered records the ACK or NACK of a substitute. After a NACK, the next one is due, if there is one.
func (e *entry) substituteAnswered(it item, accepted bool) {
	had := e.has(it.version)
	if accepted {
		e.acked = it.version
		e.everAcked = true
	}
	if e.sentSeq != it.sentSeq {
		return
	}
	e.answeredSeq = it.sentSeq
	if s := &e.substitutes; !accepted && !had && s.sent && len(s.left) > 1 {
		s.left = s.left[1:]
		s.sent = false
	}
}
