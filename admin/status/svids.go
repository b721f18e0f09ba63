package status

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

// listTimeout allows for a replica that reads a day of its issuance log.
const listTimeout = 10 * time.Minute

// ListSVIDs returns the SVIDs in use, and the last one of each other holder, by expiry. Only those in use have a Via.
// missing describes what the list may lack.
func ListSVIDs(ctx context.Context, all *client.Replicas) (svids []*adminv1.ListedSVID, missing []string, _ error) {
	answers, silent, err := client.CallAll(ctx, all, listTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.SVIDList, error) {
			return adminv1.NewOperatorClient(r.Conn).ListSVIDs(ctx, new(adminv1.ListSVIDsRequest))
		})
	missing = collect.Map(silent.All(), func(replica string) string { return "the SVIDs of " + replica })
	bySerial := map[string]*adminv1.ListedSVID{}
	for _, a := range answers {
		if why := a.Value.GetIncomplete(); why != "" {
			missing = append(missing, "replica "+a.GetReplica()+": "+why)
		}
		for _, x := range a.Value.GetSvids() {
			if same := bySerial[string(x.Serial)]; same != nil {
				proto.Merge(same, x)
			} else {
				bySerial[string(x.Serial)] = x
			}
		}
	}
	return withoutReplaced(slices.Collect(maps.Values(bySerial))), missing, err
}

// withoutReplaced sorts SVIDs by expiry, and drops those whose holder has another. Every SVID that an agent serves is
// kept, because the agent reports that it is in use. Any other holder keeps only its last SVID to expire, and one in
// use (with a Via) is preferred.
func withoutReplaced(all []*adminv1.ListedSVID) []*adminv1.ListedSVID {
	slices.SortFunc(all, func(a, b *adminv1.ListedSVID) int {
		return cmp.Or(cmp.Compare(a.NotAfter.GetSeconds(), b.NotAfter.GetSeconds()),
			cmp.Compare(a.SpiffeId, b.SpiffeId), bytes.Compare(a.Serial, b.Serial))
	})
	served := func(x *adminv1.ListedSVID) bool { return x.GetVia() == "agent" || x.GetVia() == "machine" }
	last := map[uint64]*adminv1.ListedSVID{}
	for _, x := range all {
		if x.Via != "" || last[x.Holder].GetVia() == "" {
			last[x.Holder] = x
		}
	}
	return slices.DeleteFunc(all, func(x *adminv1.ListedSVID) bool {
		return x.Holder != 0 && !served(x) && last[x.Holder] != x
	})
}
