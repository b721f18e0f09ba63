package hub

import (
	"iter"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Protobuf field numbers of a ServedSvid, besides those in served.go.
const (
	fieldServedSerial   = 2
	fieldServedHash     = 3
	fieldServedNotAfter = 4
	fieldServedPodHash  = 6
)

// Scan iterates over the connected agents that have sent their first request. It reuses the memory of Served, so that a
// query over a large fleet causes almost no garbage collection. Use Clone to keep an agent beyond one iteration.
func (h *Hub) Scan() iter.Seq[Agent] {
	return func(yield func(Agent) bool) {
		h.mu.Lock()
		streams := slices.AppendSeq(make([]*stream, 0, len(h.streams)), maps.Keys(h.streams))
		h.mu.Unlock()
		var buffer []*chanceryv1.ServedSvid
		for _, s := range streams {
			h.mu.Lock()
			a := h.describe(s)
			served := s.served
			reported := s.reported
			h.mu.Unlock()
			if !reported {
				continue
			}
			for len(buffer) < served.n {
				buffer = append(buffer, new(chanceryv1.ServedSvid))
			}
			a.Served = buffer[:served.n]
			served.decodeInto(a.Served, a.ID)
			if !yield(a) {
				return
			}
		}
	}
}

// Clone returns a copy of an agent from Scan that stays valid.
func (a Agent) Clone() Agent {
	a.Served = slices.Clone(a.Served)
	for i, x := range a.Served {
		a.Served[i] = proto.CloneOf(x)
	}
	return a
}

// decodeInto decodes the list into the first l.n messages of all, reusing their memory. Their bytes fields then alias
// l. own is the agent's SPIFFE ID: an SVID with that ID shares the string instead of allocating one.
func (l servedList) decodeInto(all []*chanceryv1.ServedSvid, own string) {
	for _, data := range bytesFields(l.data) {
		x := all[0]
		notAfter := x.NotAfter
		x.Reset()
		for number, value := range bytesFields(data) {
			switch number {
			case fieldServedID:
				x.SpiffeId = own
				if own != string(value) {
					x.SpiffeId = string(value)
				}
			case fieldServedSerial:
				x.Serial = value
			case fieldServedHash:
				x.CertificateHash = value
			case fieldServedNotAfter:
				x.NotAfter = notAfter
				if notAfter == nil {
					x.NotAfter = new(timestamppb.Timestamp)
				}
				_ = proto.Unmarshal(value, x.NotAfter) // newServedList encoded it
			case fieldServedIssuer:
				x.Issuer = value
			case fieldServedPodHash:
				x.PodHash = value
			}
		}
		all = all[1:]
	}
}
