package ads

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// responseBytes is the size at which an update is split. gRPC copies each response, and all proxies of a node ask
	// for everything at once when their agent restarts. Above 32 KiB, its pool would take a buffer of 1 MiB.
	responseBytes = 31 << 10
	// maxUnanswered bounds what is remembered for a client that does not answer.
	maxUnanswered = 4096
	maxNACKBytes  = 1000
)

type response = discoveryv3.DeltaDiscoveryResponse

// subscription is a stream's state for one type of resource.
type subscription struct {
	url, kind string // the type URL, and the type's name in metrics and messages
	// requested and started are set by the first request and by the first response.
	requested, started bool
	// initial holds the versions that the proxy had when it connected, until the first response.
	initial map[string]string
	// kept is the number of bytes that count against the connection's budget. At first these are the bytes of initial.
	// After the first response they are those of the names that it removes, until the proxy has answered it.
	kept       int
	nonce      uint64            // of the latest response
	unanswered []*response       // responses without an ACK or NACK yet, oldest first
	rejected   map[string]string // Envoy's message, by resource
	// held has the versions that the proxy has accepted, by name. It is nil except for the clusters of an on-demand
	// proxy.
	held map[string]string
}

// changes are the updates of one type that are due.
type changes struct {
	put     []*resource
	removed []string
}

// add adds the difference between two lists of resources.
func (c *changes) add(old, next []*resource) {
	if len(old) == 0 {
		c.put = append(c.put, next...)
		return
	}
	had := make(map[string]string, len(old))
	for _, r := range old {
		had[r.Name] = r.Version
	}
	for _, r := range next {
		if had[r.Name] != r.Version {
			c.put = append(c.put, r)
		}
		delete(had, r.Name)
	}
	c.removed = slices.AppendSeq(c.removed, maps.Keys(had))
}

// keepMoved cancels the removal of resources that have moved to another destination.
func (c *changes) keepMoved() {
	if len(c.removed) == 0 {
		return
	}
	put := collect.Set(c.put, func(r *resource) string { return r.Name })
	c.removed = slices.DeleteFunc(c.removed, func(name string) bool { return put[name] })
}

// nameBytes is roughly what a name takes in a map or a response, beyond its text.
const nameBytes = 64

// restore records the versions that the proxy had when it connected.
func (s *subscription) restore(versions map[string]string) {
	s.initial = versions
	for name, version := range versions {
		s.kept += nameBytes + len(name) + len(version)
	}
}

// first returns the changes that take a proxy that has just connected from its initial versions to all.
func (s *subscription) first(all []*resource) (c changes) {
	for _, r := range all {
		if s.initial[r.Name] != r.Version {
			c.put = append(c.put, r)
		}
		delete(s.initial, r.Name)
	}
	c.removed = slices.Collect(maps.Keys(s.initial))
	s.initial = nil
	s.kept = 0
	for _, name := range c.removed {
		s.kept += nameBytes + len(name)
	}
	return c
}

// send appends the responses that carry resources. The first update is sent even if it is empty: Envoy waits for it.
func (s *subscription) send(out []*response, put []*resource) []*response {
	for s.requested && (len(put) > 0 || !s.started) {
		n := 0
		for size := 0; n < len(put); n++ {
			size += proto.Size(put[n]) + 4
			if size > responseBytes && n > 0 {
				break
			}
			delete(s.rejected, put[n].Name)
		}
		out = append(out, s.respond(put[:n], nil))
		put = put[n:]
	}
	return out
}

// remove appends a response that removes resources, if there are any.
func (s *subscription) remove(out []*response, names []string) []*response {
	if len(names) == 0 || !s.requested {
		return out
	}
	for _, name := range names {
		delete(s.rejected, name)
	}
	return append(out, s.respond(nil, names))
}

// respond returns the next response, and remembers it until the proxy answers. Beyond maxUnanswered, the oldest one is
// forgotten: its removals count as applied, and its resources as refused.
func (s *subscription) respond(put []*resource, removed []string) *response {
	s.started = true
	s.nonce++
	r := &response{TypeUrl: s.url, Nonce: strconv.FormatUint(s.nonce, 10), Resources: put, RemovedResources: removed}
	if len(s.unanswered) == maxUnanswered {
		if s.held != nil {
			s.recordApplied(s.unanswered[:1], s.unanswered[0].Resources)
		}
		s.unanswered = slices.Delete(s.unanswered, 0, 1)
	}
	s.unanswered = append(s.unanswered, r)
	return r
}

// answer records an ACK or a NACK, which also answers all earlier responses. It returns the message of a NACK.
func (s *subscription) answer(r *discoveryv3.DeltaDiscoveryRequest) (nack string) {
	i := slices.IndexFunc(s.unanswered, func(sent *response) bool { return sent.Nonce == r.GetResponseNonce() })
	if i < 0 {
		return ""
	}
	var refused []*resource
	if detail := r.GetErrorDetail(); detail != nil {
		nack = s.kind + ": " + text.Clip(detail.GetMessage(), maxNACKBytes)
		refused = s.reject(s.unanswered[i].Resources, s.unanswered[i+1:], detail.GetMessage(), nack)
	}
	if s.held != nil {
		s.recordApplied(s.unanswered[:i+1], refused)
	}
	s.unanswered = slices.Delete(s.unanswered, 0, i+1)
	if len(s.unanswered) == 0 {
		s.kept = 0
	}
	return nack
}

// recordApplied updates held from responses that the proxy has applied, except for the resources that it has refused.
func (s *subscription) recordApplied(applied []*response, refused []*resource) {
	for _, sent := range applied {
		for _, r := range sent.Resources {
			if !slices.Contains(refused, r) {
				s.held[r.Name] = r.Version
			}
		}
		for _, name := range sent.RemovedResources {
			delete(s.held, name)
		}
	}
}

// reject records a NACK of resources, unless a later response replaces them. Envoy applies the valid ones of a response
// and names the others; if it names none, all count as rejected.
func (s *subscription) reject(sent []*resource, later []*response, message, nack string) (refused []*resource) {
	mentioned := collect.Filter(sent, func(r *resource) bool { return strings.Contains(message, " "+r.Name+": ") })
	if len(mentioned) > 0 {
		sent = mentioned
	}
	for _, r := range sent {
		s.rejected = collect.Put(s.rejected, r.Name, nack)
	}
	for _, l := range later {
		for _, r := range l.Resources {
			delete(s.rejected, r.Name)
		}
		for _, name := range l.RemovedResources {
			delete(s.rejected, name)
		}
	}
	return sent
}
