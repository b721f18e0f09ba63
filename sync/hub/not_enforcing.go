package hub

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
)

// maxNotEnforcingLines limits the result of NotEnforcing.
const maxNotEnforcingLines = 100

// NotEnforcing describes the consumers that, as far as this server knows, do not enforce CRLs.
func (h *Hub) NotEnforcing(now time.Time) []string {
	out, reported := h.behind()
	for _, name := range h.Refusals.Names() {
		out = append(out, name+" is refused and gets no CRLs; "+upgradeAgent)
	}
	istio, linkerd, native := h.Issuances.unexpired(now, reported)
	if len(istio) > 0 {
		out = append(out, istioNotEnforcing(istio, h.Ledger().Inventory.Holdings(now), h.IstioCRLs)...)
	}
	if len(linkerd) > 0 {
		out = append(out, some(linkerd, "runs", "run")+" Linkerd proxies, which do not check CRLs")
	}
	if len(native) > 0 {
		out = append(out, some(native, "has a certificate", "have certificates")+
			" that no agent connected to this server reports serving")
	}
	return text.First(out, maxNotEnforcingLines)
}

// behind describes the agents that lack the latest update and the consumers that agents report as not enforcing. It
// also returns the IDs that agents serve.
func (h *Hub) behind() (out []string, reported map[string]bool) {
	reported = map[string]bool{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		who := s.name()
		switch {
		case s.refused != "":
			out = append(out, who+" refused the last update: "+s.refused)
		case h.updates.awaits(s):
			out = append(out, who+" has not acknowledged the last update yet")
		}
		for _, w := range s.notEnforcing {
			if !strings.HasPrefix(w, syncwire.NoticeFallback) { // those do not concern CRLs
				out = append(out, who+": "+w)
			}
		}
		for id := range s.served.values(fieldServedID) {
			if !reported[string(id)] { // only the assignment copies it
				reported[string(id)] = true
			}
		}
	}
	slices.Sort(out)
	return out, reported
}

// SetIstioCRLs sets the function that reports which of a cluster's Istio proxies have CRLs published for them. Without
// one, none have.
func (h *Hub) SetIstioCRLs(published func(cluster string) (ztunnel, sidecars bool)) {
	h.istioCRLs.Store(&published)
}

// IstioCRLs reports whether CRLs are published for a cluster's ztunnels and for its sidecars.
func (h *Hub) IstioCRLs(cluster string) (ztunnel, sidecars bool) {
	if published := h.istioCRLs.Load(); published != nil {
		return (*published)(cluster)
	}
	return false, false
}

// some lists the first five identities, followed by the verb that agrees with their number, as in "a, b run".
func some(ids []string, singular, plural string) string {
	slices.Sort(ids)
	if len(ids) == 1 {
		return ids[0] + " " + singular
	}
	return text.List(ids, 5) + " " + plural
}
