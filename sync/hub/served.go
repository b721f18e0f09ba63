package hub

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Numbers of the fields of a ServedSvid that are read without decoding it.
const (
	fieldServedID       = 1
	fieldServedSerial   = 2
	fieldServedHash     = 3
	fieldServedNotAfter = 4
	fieldServedIssuer   = 5
	fieldServedPodHash  = 6
)

// servedList holds the SVIDs that an agent reports. They stay encoded, which takes less than half the memory, because
// they are rarely read. It is immutable.
type servedList struct {
	data []byte // a ServedByAgent that has no other field
	n    int    // the number of SVIDs
}

func newServedList(all []*chanceryv1.ServedSvid) servedList {
	data, _ := proto.Marshal(&chanceryv1.ServedByAgent{Served: all}) // they were decoded from protobuf
	return servedList{data, len(all)}
}

func (l servedList) decode() []*chanceryv1.ServedSvid {
	var m chanceryv1.ServedByAgent
	_ = proto.Unmarshal(l.data, &m) // newServedList encoded it
	return m.GetServed()
}

// values iterates over one string or bytes field of each SVID. An absent one is nil.
func (l servedList) values(field protowire.Number) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, svid := range bytesFields(l.data) {
			var found []byte
			for number, value := range bytesFields(svid) {
				if number == field {
					found = value
				}
			}
			if !yield(found) {
				return
			}
		}
	}
}

// bytesFields iterates over the length-delimited fields of a message.
func bytesFields(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for rest := message; len(rest) > 0; {
			number, kind, size := protowire.ConsumeField(rest)
			if size < 0 {
				return
			}
			if kind == protowire.BytesType {
				_, _, tag := protowire.ConsumeTag(rest)
				if value, _ := protowire.ConsumeBytes(rest[tag:]); !yield(number, value) {
					return
				}
			}
			rest = rest[size:]
		}
	}
}

// decodeInto decodes the list into the first l.n messages of all, reusing their memory. Their bytes fields then alias
// l. agentID is the agent's SPIFFE ID: an SVID with that ID shares the string instead of allocating one.
func (l servedList) decodeInto(all []*chanceryv1.ServedSvid, agentID string) {
	for _, data := range bytesFields(l.data) {
		x := all[0]
		notAfter := x.NotAfter
		x.Reset()
		for number, value := range bytesFields(data) {
			switch number {
			case fieldServedID:
				x.SpiffeId = agentID
				if agentID != string(value) {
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
