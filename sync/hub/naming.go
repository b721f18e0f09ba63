package hub

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

const (
	maxIdentities = 1000 // per service
	fieldNaming   = 10   // SyncUpdate.naming
)

// naming is the resource type for secure naming: the identities that may serve each service.
type naming struct {
	*serviceRegistry
	source func(cluster, service string) ([]string, trust.NamingStanding) // Config.Naming
}

// NamingChanged reports that Config.Naming may return new results for the given services, or for all if none is given.
// Agents are sent no naming data before the first call, so make it once the source is synced. The caller must not hold
// a lock that Config.Naming takes.
func (h *Hub) NamingChanged(services ...string) { h.naming.changed(services) }

// encodeService returns nil if the list cannot be sent in full. Agents then keep the list that they have, because a
// partial one would reject legitimate servers.
func (n *naming) encodeService(cluster, name string) []byte {
	m := &chanceryv1.ServiceIdentities{Service: name, Unknown: true}
	if n.source != nil {
		ids, standing := n.source(cluster, name)
		if standing == trust.NamingUnread {
			return nil
		}
		m.Unknown = standing != trust.NamingKnown
		m.SpiffeIds = slices.Compact(slices.Sorted(slices.Values(ids)))
	}
	data, err := marshalIdentities(m)
	if err != nil {
		n.warnings.Do(func() {
			n.logger.Warn("cannot send a service's identities to agents", "service", name, "reason", err.Error())
		})
		return nil
	}
	return protowire.AppendBytes(protowire.AppendTag(nil, fieldNaming, protowire.BytesType), data)
}

func marshalIdentities(m *chanceryv1.ServiceIdentities) ([]byte, error) {
	if k := len(m.GetSpiffeIds()); k > maxIdentities {
		return nil, fmt.Errorf("%d identities; the limit is %d", k, maxIdentities)
	}
	return proto.Marshal(m)
}
