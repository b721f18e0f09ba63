package console

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

// largeResponse admits the longest lists that a server sends.
var largeResponse = grpc.MaxCallRecvMsgSize(64 << 20)

// identity is a certificate in use.
type identity struct {
	ID, Cluster, Pod, Node, Via, Serial, Issuer string
	Expires                                     time.Time
	Revoked                                     bool
}

type identities struct {
	listing[identity]
	Search, Sort string
	InUse        int
	Expiry       *histogram // of the rows that match the search
	Range        *bar       // the part of Expiry that is listed; nil for all
	AllRanges    string     // a link without Range
}

func loadIdentities(ctx context.Context, f *fleet, query url.Values) (any, error) {
	all, err := askIdentities(ctx, f)
	if err != nil {
		return nil, err
	}
	v := &identities{Search: query.Get("q"), Sort: query.Get("sort"), InUse: len(all),
		AllRanges: link("identities", query, "page", "", "expires", "")}
	words, now := searchOf(query), f.Now()
	all = slices.DeleteFunc(all, func(x identity) bool {
		state := ""
		if x.Revoked {
			state = "revoked"
		}
		return !words.matches(x.ID, x.Pod, x.Node, x.Via, x.Serial, x.Issuer, state)
	})
	v.Expiry = newHistogram(all, now, query)
	if v.Range = rangeOf(query.Get("expires")); v.Range != nil {
		all = slices.DeleteFunc(all, func(x identity) bool { return !v.Range.contains(x.Expires.Sub(now)) })
	}
	slices.SortFunc(all, func(a, b identity) int {
		if c := a.Expires.Compare(b.Expires); c != 0 && v.Sort == "expiry" {
			return c
		}
		if c := strings.Compare(a.ID, b.ID); c != 0 {
			return c
		}
		return cmp.Or(strings.Compare(a.Pod, b.Pod), strings.Compare(a.Node, b.Node), strings.Compare(a.Serial, b.Serial))
	})
	v.listing = paginate(all, "identities", query)
	return v, nil
}

// askIdentities merges the replicas' lists.
func askIdentities(ctx context.Context, f *fleet) ([]identity, error) {
	if f.identities != nil {
		return f.identities, nil
	}
	answers, err := gather(f, func(c *adminclient.Conn) (*inspectionv1.ListIdentitiesResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListIdentities(ctx, new(inspectionv1.ListIdentitiesRequest),
			largeResponse)
	})
	for _, a := range answers {
		if n := a.GetOmitted(); n > 0 {
			f.Gaps = append(f.Gaps, fmt.Sprintf("Replica %s omitted %s certificates because it has too many.",
				a.GetReplica(), number(n)))
		}
	}
	f.identities = mergeIdentities(answers)
	return f.identities, err
}

// mergeIdentities lists each holder once, although two replicas report one that has moved between them.
func mergeIdentities(answers []*inspectionv1.ListIdentitiesResponse) []identity {
	var all []identity
	type holder struct{ id, cluster, pod, via, serial string }
	index := map[holder]int{}
	for _, a := range answers {
		earlier := len(all) // rows of other replicas
		all = slices.Grow(all, len(a.GetIdentities()))
		for _, x := range a.GetIdentities() {
			row := identity{ID: x.GetSpiffeId(), Cluster: x.GetCluster(), Pod: x.GetPod(), Node: x.GetNode(),
				Via: x.GetVia(), Serial: hex.EncodeToString(x.GetSerial()), Issuer: hex.EncodeToString(x.GetIssuer()),
				Expires: x.GetNotAfter().AsTime(), Revoked: x.GetRevoked()}
			h := holder{id: row.ID, cluster: row.Cluster, pod: row.Pod, via: row.Via}
			if row.Pod == "" {
				h.serial = row.Serial
			}
			if i, ok := index[h]; ok && i < earlier {
				if row.Expires.After(all[i].Expires) {
					all[i] = row
				}
				continue
			}
			if len(answers) > 1 && row.Pod+row.Serial != "" {
				index[h] = len(all)
			}
			all = append(all, row)
		}
	}
	return all
}
