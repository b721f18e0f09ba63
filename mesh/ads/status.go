package ads

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Status describes a connected proxy.
type Status struct {
	Workload string // NAMESPACE/NAME
	// WaitsFor names the data without which nothing is sent.
	WaitsFor string
	// Synced is set if the proxy has answered every response.
	Synced bool
	// Rejections are Envoy's messages about resources that have not changed since.
	Rejections []string
	// Unsupported says which part of the mesh's configuration the proxy cannot apply, or is empty.
	Unsupported string
	// ClosesAt is when the proxy closes the connections of listeners that changed when it connected, or zero.
	ClosesAt time.Time
	// Dropped counts, by port, the inbound connections that ended while the proxy inspected them.
	Dropped map[uint16]int
}

// Proxies returns the connected proxies, sorted by workload.
func (s *Server) Proxies() (all []Status) {
	s.mu.Lock()
	streams := slices.Collect(maps.Keys(s.streams))
	s.mu.Unlock()
	all = collect.Map(streams, (*stream).status)
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.Workload, b.Workload) })
	return all
}

// String returns the /proxies page.
func (s *Server) String() string {
	lines := s.refusals.lines()
	for _, p := range s.Proxies() {
		state := "updating"
		switch {
		case p.WaitsFor != "":
			state = "waiting for " + p.WaitsFor + " from a server"
		case len(p.Rejections) > 0:
			state = "rejected an update, and keeps the previous version"
		case p.Synced:
			state = "synced"
		}
		lines = append(lines, fmt.Sprintf("%s: %s", p.Workload, state))
		if !p.ClosesAt.IsZero() {
			lines = append(lines, "  its listeners have changed; older connections may close at "+text.Time(p.ClosesAt))
		}
		for _, r := range p.Rejections {
			lines = append(lines, "  "+r)
		}
		lines = append(lines, describeDropped(p.Dropped)...)
	}
	return cmp.Or(strings.Join(lines, "\n"), "No proxy is connected over ADS.")
}

func (s *stream) status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := Status{Workload: s.name(), WaitsFor: s.waitsFor, Synced: s.config.accepted && s.waitsFor == ""}
	st.Unsupported = cmp.Or(s.config.unsupported, s.guard.missing())
	st.Dropped = maps.Clone(s.config.inspection.dropped)
	if time.Now().Before(s.closesAt) {
		st.ClosesAt = s.closesAt
	}
	for _, sub := range []*subscription{&s.clusters, &s.endpoints, &s.listeners} {
		st.Synced = st.Synced && len(sub.unanswered) == 0
		st.Rejections = slices.AppendSeq(st.Rejections, maps.Values(sub.rejected))
	}
	for _, target := range s.targets() {
		if target.rejection != "" {
			st.Rejections = append(st.Rejections, target.rejection)
		}
	}
	st.Rejections = collect.Distinct(st.Rejections)
	st.Rejections = st.Rejections[:min(len(st.Rejections), maxRejections)]
	return st
}
