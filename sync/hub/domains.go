package hub

import (
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// This file handles two things that agents report about trust domains. An unknown authority is a signer in a federated
// trust domain that the agent's bundle lacks. A former name is a resource that a consumer still requests in a trust
// domain from which this CA has migrated.

// Limits on an agent's reports about trust domains.
const (
	maxUnknown     = 20      // trust domains with an unknown authority, per request
	maxFormer      = 20      // former names, per request
	maxFormerBytes = 300     // of one name
	maxAllFormer   = 4 << 20 // bytes of all streams
	maxShown       = 100     // agents that Former returns
)

// Former is an agent whose consumers request resources of a former trust domain.
type Former struct {
	Agent string
	Names []string
}

// Former returns the first agents, sorted, whose consumers request resources of a trust domain, and the total number of
// such agents.
func (h *Hub) Former(d trust.Domain) (some []Former, all int) {
	h.mu.Lock()
	for s := range h.streams {
		names := collect.Filter(s.former, func(name string) bool {
			return name == d.URI() || strings.HasPrefix(name, d.URI()+"/")
		})
		if len(names) > 0 {
			some = append(some, Former{s.name(), names})
		}
	}
	h.mu.Unlock()
	slices.SortFunc(some, func(a, b Former) int { return strings.Compare(a.Agent, b.Agent) })
	return some[:min(len(some), maxShown)], len(some)
}

// keepFormer replaces the former names that a stream has reported. It drops those that would take all streams together
// beyond maxAllFormer. The caller holds mu.
func (h *Hub) keepFormer(s *stream, names []string) {
	if slices.Equal(s.former, names) {
		return
	}
	h.former -= collect.Sum(s.former, func(name string) int { return len(name) })
	for i, name := range names {
		if h.former+len(name) > maxAllFormer {
			names = names[:i]
			break
		}
		h.former += len(name)
	}
	s.former = slices.Clone(names)
}

// checkDomains validates an agent's reports about trust domains.
func checkDomains(m *chanceryv1.SyncRequest) error {
	if n := len(m.GetUnknownAuthorities()); n > maxUnknown {
		return status.Errorf(codes.InvalidArgument,
			"%d trust domains reported with unknown authorities; the limit is %d", n, maxUnknown)
	}
	for _, d := range m.GetUnknownAuthorities() {
		if _, err := trust.ParseDomain(d); err != nil {
			return status.Errorf(codes.InvalidArgument, "unknown authorities: %v", err)
		}
	}
	if n := len(m.GetFormerNames()); n > maxFormer {
		return status.Errorf(codes.InvalidArgument, "%d names of former trust domains reported; the limit is %d",
			n, maxFormer)
	}
	for _, name := range m.GetFormerNames() {
		if len(name) > maxFormerBytes {
			return status.Errorf(codes.InvalidArgument,
				"a name of a former trust domain is %d bytes long; the limit is %d", len(name), maxFormerBytes)
		}
	}
	return nil
}

// OnUnknown sets the function to call when an agent reports an unknown authority in a federated trust domain. It must
// not block.
func (h *Hub) OnUnknown(tell func(trust.Domain)) { h.onUnknown.Store(&tell) }

// forwardUnknown passes the reported trust domains to the function that OnUnknown has set, except those in before,
// which were passed for the agent's previous request. It returns the value of before for the next call.
func (h *Hub) forwardUnknown(reported, before []string) []string {
	tell := h.onUnknown.Load()
	if tell == nil {
		return nil
	}
	for _, name := range reported {
		if slices.Contains(before, name) {
			continue
		}
		if d, err := trust.ParseDomain(name); err == nil {
			(*tell)(d)
		}
	}
	return reported
}
