package sds

import (
	"log/slog"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/xds"
)

// secretResolver computes what to send on an SDS stream. All streams share the secrets that it has built.
type secretResolver struct {
	cache  SecretCache
	logger *slog.Logger
}

// takeChanges resolves a subscription's names in a view. The result counts as sent.
func (s *secretResolver) takeChanges(sub *subscription, v *View) (d xds.Diff) {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	if sub.Wildcard() {
		sub.Add(NameDefault)
		sub.Add(NameRoots)
		for _, id := range v.Identities {
			sub.Add(id.ID.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(sub.Names)) {
		e := sub.Names[name]
		a := v.Answer(sub.shared.files, sub.meaning(name))
		if sub.withheld[name] {
			a.Standing = AnswerPending
		}
		d.Resolved = d.Resolved || a.Standing != AnswerPending
		// The client may have a context that an earlier agent sent. Until a server has confirmed this agent's bundles,
		// the agent cannot tell whether that context is obsolete.
		inherited := v.Synced && (sub.Resumed || e.Sent != nil)
		e.unknown = a.Standing == AnswerUnknown
		if r := s.currentOf(sub.api, e, name, a, inherited); r != nil {
			d.Offer(&e.Entry, r)
			e.confirm(v, a)
		} else if a.Standing == AnswerUnknown && d.Withdraw(&e.Entry, name) {
			e.acknowledged = secretDelivery{roots: e.acknowledged.roots} // Envoy keeps a removed secret
		}
		if !e.Explicit && e.Sent == nil { // the wildcard no longer covers this identity
			sub.Remove(name)
		}
	}
	for _, name := range d.Absent {
		sub.shared.metrics.unknown.WithLabelValues(string(KindOf(name))).Inc()
		sub.logger().Info("unknown resource requested",
			"node", sub.Node, "uid", sub.peer.UID, "resource", text.Clip(name, maxLoggedName))
	}
	return d
}

// currentOf returns the secret that the client should have for a name, or nil for none. An unknown validation context
// is replaced with one that accepts nobody, if it was sent on this stream or may be inherited from an earlier one.
func (s *secretResolver) currentOf(api string, e *entry, name string, a Answer, inherited bool) *Secret {
	var sent *Secret // sent on this stream, not just reported by the client from an earlier one
	if e.Sent != nil && e.Sent.Packed != nil {
		sent = e.Sent
	}
	switch {
	case a.Standing == AnswerPending:
		return sent
	case a.Standing == AnswerUnknown:
		alreadyClosed := sent != nil && sent.Version == NobodyVersion && api == APIDelta
		if (sent == nil && !inherited) || !KindOf(name).Validates() || alreadyClosed {
			return nil
		}
		a = NobodyAnswer
	}
	if sent != nil && sent.Version == a.Version {
		return sent
	}
	r, err := s.cache.Get(name, a.Version, a.Build)
	if err != nil {
		limits.Logger(s.logger, "").Error("secret not served; the proxy keeps its current one",
			"resource", name, "reason", err.Error())
		return sent
	}
	return r
}
