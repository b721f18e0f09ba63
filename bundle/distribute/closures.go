package distribute

import (
	"encoding/hex"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/trust/pki"
)

// closuresOf returns the revoked identities, nodes and serials, and the stolen roots, whose open connections proxies
// must close. It returns nil if there are none. Package ca/closures evaluates them. profile may be nil.
func closuresOf(l *revocation.Lists, state *document.DomainState, profile *ca.Profile) *chanceryv1.Closures {
	m := new(chanceryv1.Closures)
	for _, r := range l.Revocations {
		path := document.IdentityPath(r.SPIFFEID)
		switch {
		case r.Serial != "" || !r.Closes(): // the serials to close are in l.Closing
		case r.Cutoff().IsZero(): // every certificate of the identity
			m.Paths = append(m.Paths, path)
		default:
			m.Cutoffs = append(m.Cutoffs, &chanceryv1.Closures_Cutoff{
				Time: timestamppb.New(r.Cutoff()), Path: path, Cluster: r.Cluster, Node: r.Node,
			})
		}
	}
	m.Paths = slices.Compact(slices.Sorted(slices.Values(m.Paths)))
	for _, text := range l.Closing {
		serial, _ := hex.DecodeString(text) // it was validated or encoded here
		m.Serials = append(m.Serials, serial)
	}
	stolen := state.Taints().StolenRoots()
	for _, id := range slices.Sorted(maps.Keys(stolen)) {
		root := new(chanceryv1.Closures_StolenRoot)
		root.KeyId, _ = hex.DecodeString(id) // the document has validated it
		if !stolen[id].IsZero() {
			root.Removed = timestamppb.New(stolen[id])
		}
		if !pki.HasID(l.Bundle.All(), root.KeyId) {
			m.StolenRoots = append(m.StolenRoots, root)
		}
	}
	if proto.Size(m) == 0 {
		return nil
	}
	m.Backdate = durationpb.New(ca.DefaultBackdate)
	if profile != nil {
		m.Backdate = durationpb.New(profile.Backdate())
	}
	return m
}
