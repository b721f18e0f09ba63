package wds

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/registry"
)

// What one namespace may add to a view. A ztunnel that reconnects lists all names in a request of at most 8 MiB, and
// accepts a response of at most 200 MiB. The first response is not split, because ztunnel is ready once it has one.
const (
	maxListed  = 2 << 20
	maxEncoded = 16 << 20
	// listingOverhead is what a name's version and framing add to a request.
	listingOverhead = 24
)

// Ranks of resources. A namespace that is over its quota loses the last ones first, so no pod is left without its
// policies, or reachable at the address of a Service that ztunnel does not know.
const (
	rankPolicy = iota
	rankService
	rankPod
	rankEndpoint
	// rankRemote is added for another cluster's resources, so that they cannot displace local ones.
	rankRemote
	// rankStable is that of the policies for open connections, which new connections do not need.
	rankStable = 2 * rankRemote
)

// classify returns the namespace and rank of the resource with a key. After its prefix, a key is NAMESPACE/NAME for a
// policy, NAMESPACE/HOST for a Service, CLUSTER//Pod/NAMESPACE/NAME for a pod, and CLUSTER//Service/NAMESPACE/... for
// other endpoints.
func classify(key string) (namespace string, rank int) {
	name, isPolicy := strings.CutPrefix(key, prefixes[AuthorizationType])
	if !isPolicy {
		name = strings.TrimPrefix(key, prefixes[AddressType])
		rank = rankService
		if _, rest, ok := strings.CutLast(name, "//Pod/"); ok {
			name = rest
			rank = rankPod
		} else if _, rest, ok := strings.CutLast(name, "//Service/"); ok {
			name = rest
			rank = rankEndpoint
		} else if strings.Count(name, "/") > 1 {
			return "", rank // a network gateway, which tenants cannot add
		}
	}
	namespace, name, _ = strings.Cut(name, "/")
	if isPolicy && strings.HasPrefix(name, stablePrefix) {
		rank = rankStable
	}
	return namespace, rank
}

// namespaceLimit is the quota of one namespace. Its Count is not a number of resources, but the bytes that their names
// take in a reconnecting client's request.
var namespaceLimit = quota.Cost{Count: maxListed, Bytes: maxEncoded}

func costOf(r *Resource) quota.Cost {
	if r == nil {
		return quota.Cost{}
	}
	return quota.Cost{
		Count: len(r.Name) + listingOverhead, Bytes: len(r.Name) + len(r.Resource.TypeUrl) + len(r.Resource.Value),
	}
}

// namespaceQuotas withholds the resources that exceed a namespace's limit.
type namespaceQuotas struct {
	scope     *clusterScope
	warnings  *warnings
	isService func(registry.Name) bool // reports whether a Service has resources

	shares map[string]map[string]*Resource // all resources of each namespace, published or not
	quota  quota.Quota[string]             // what the shares cost, by namespace
}

// apply changes the batch so that each namespace stays within its quota.
func (q *namespaceQuotas) apply(batch batch) {
	changes := map[string]quota.Cost{}
	for key, r := range batch {
		namespace, _ := classify(key)
		if namespace == "" || namespace == q.scope.config.rootNamespace() {
			continue
		}
		changes[namespace] = changes[namespace].Plus(costOf(r)).Minus(costOf(q.shares[namespace][key]))
		if r == nil {
			collect.DeleteFrom(q.shares, namespace, key)
		} else {
			q.shares[namespace] = collect.Put(q.shares[namespace], key, r)
		}
	}
	for namespace, change := range changes {
		fitBefore := q.quota.Used(namespace).Within(namespaceLimit)
		// A namespace that was over its quota is decided again too, so that withheld resources come back.
		if fits := q.quota.Add(namespace, change); !fitBefore || !fits {
			q.withhold(batch, namespace, q.shares[namespace])
		}
	}
}

// declareLimits exports the usage of the fullest namespace in any view.
func (s *Server) declareLimits() {
	fullest := func() (most quota.Cost) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, b := range s.builders {
			most = most.Max(b.quotas.quota.Fullest())
		}
		return most
	}
	limits.DeclareCapacity(s.config.Metrics, "ztunnel_namespace_bytes",
		func() (used, limit int64) { return int64(fullest().Count), maxListed })
	limits.DeclareCapacity(s.config.Metrics, "ztunnel_namespace_bytes",
		func() (used, limit int64) { return int64(fullest().Bytes), maxEncoded })
}

// remote reports whether a resource comes only from other clusters: a pod or endpoint of another cluster, or a Service
// that the view's own cluster does not have.
func (q *namespaceQuotas) remote(key string, rank int) bool {
	name := strings.TrimPrefix(key, prefixes[AddressType])
	if rank == rankPod || rank == rankEndpoint {
		cluster, _, _ := strings.Cut(name, "//")
		return !q.scope.local(cluster)
	}
	namespace, host, _ := strings.Cut(name, "/")
	short, _, _ := strings.Cut(host, ".")
	service := registry.Name{Namespace: namespace, Name: short}
	return rank == rankService && q.isService(service) && strings.HasPrefix(host, q.scope.twinHost(service, anywhere)) &&
		!q.scope.hasLocal(service)
}

// withhold adds a namespace's resources to the batch: those that fit, and the rest as removals. It admits them by rank,
// not by age: an old pod must not be sent without a newer policy that denies traffic to it.
func (q *namespaceQuotas) withhold(batch batch, namespace string, share map[string]*Resource) {
	key := registry.Key{Kind: registry.Namespaces, Name: registry.Name{Name: namespace}}
	defer q.warnings.finish(key)
	ranks := make(map[string]int, len(share))
	for key := range share {
		_, rank := classify(key)
		if q.remote(key, rank) {
			rank += rankRemote
		}
		ranks[key] = rank
	}
	sent := quota.Quota[string]{Limit: namespaceLimit}
	withheld := 0
	stable := 0 // the policies for open connections that do not fit; they get a milder warning
	byRank := func(x, y string) int { return cmp.Or(ranks[x]-ranks[y], strings.Compare(x, y)) }
	for _, key := range slices.SortedFunc(maps.Keys(ranks), byRank) {
		if sent.Add(namespace, costOf(share[key])) {
			batch[key] = share[key]
			continue
		}
		batch.remove(key)
		if ranks[key] == rankStable {
			stable++
		} else {
			withheld++
		}
	}
	if stable > 0 && withheld == 0 {
		q.warnings.add(&registry.Object{Key: key}, "it is at its limits, so a new policy may leave open connections open")
	}
	if withheld > 0 {
		q.warnings.add(&registry.Object{Key: key}, "%d of its %s cannot be sent, so its pods may refuse connections: "+
			"the limits are %d MiB of names and %d MiB in all",
			withheld, text.Count(len(ranks)-stable, "resource"), maxListed>>20, maxEncoded>>20)
	}
}
