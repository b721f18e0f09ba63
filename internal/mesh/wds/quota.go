package wds

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/limits/capacity"
	"github.com/chancery-project/chancery/internal/mesh/registry"
	"github.com/chancery-project/chancery/internal/text/human"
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

// classify returns the namespace and rank of the resource with a key.
func classify(key string) (namespace string, rank int) {
	name, isPolicy := strings.CutPrefix(key, prefixes[AuthorizationType])
	if !isPolicy {
		name, rank = strings.TrimPrefix(key, prefixes[AddressType]), rankService
		if _, rest, ok := strings.CutLast(name, "//Pod/"); ok {
			name, rank = rest, rankPod
		} else if _, rest, ok := strings.CutLast(name, "//Service/"); ok {
			name, rank = rest, rankEndpoint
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

type size struct{ listed, encoded int }

func (s *size) add(r *Resource, sign int) {
	if r != nil {
		s.listed += sign * (len(r.Name) + listingOverhead)
		s.encoded += sign * (len(r.Name) + len(r.Resource.TypeUrl) + len(r.Resource.Value))
	}
}

func (s size) fits() bool { return s.listed <= maxListed && s.encoded <= maxEncoded }

// share holds all resources of a namespace, published or not.
type share struct {
	size
	resources map[string]*Resource
}

// applyQuotas changes the batch so that each namespace stays within its quota.
func (b *builder) applyQuotas() {
	fitted := map[string]bool{} // before this batch
	for key, r := range b.batch {
		namespace, _ := classify(key)
		if namespace == "" || namespace == b.rootNamespace() {
			continue
		}
		s := b.shares[namespace]
		if s == nil {
			s = &share{resources: map[string]*Resource{}}
			b.shares[namespace] = s
		}
		if _, seen := fitted[namespace]; !seen {
			fitted[namespace] = s.fits()
		}
		s.add(s.resources[key], -1)
		s.add(r, 1)
		if s.resources[key] = r; r == nil {
			delete(s.resources, key)
		}
	}
	for namespace, did := range fitted {
		s := b.shares[namespace]
		if !did || !s.fits() {
			b.withhold(namespace, s)
		}
		if len(s.resources) == 0 {
			delete(b.shares, namespace)
		}
	}
	most := new(size)
	for _, s := range b.shares {
		*most = size{max(most.listed, s.listed), max(most.encoded, s.encoded)}
	}
	b.fullest.Store(most)
}

// declareLimits exports the usage of the fullest namespace in any view.
func (s *Server) declareLimits() {
	fullest := func() (most size) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, b := range s.views {
			if x := b.fullest.Load(); x != nil {
				most = size{max(most.listed, x.listed), max(most.encoded, x.encoded)}
			}
		}
		return most
	}
	capacity.Declare(s.config.Metrics, "ztunnel_namespace_bytes",
		func() (used, limit int64) { return int64(fullest().listed), maxListed })
	capacity.Declare(s.config.Metrics, "ztunnel_namespace_bytes",
		func() (used, limit int64) { return int64(fullest().encoded), maxEncoded })
}

// remote reports whether the resource with a key and rank is only another cluster's.
func (b *builder) remote(key string, rank int) bool {
	name := strings.TrimPrefix(key, prefixes[AddressType])
	if rank == rankPod || rank == rankEndpoint {
		cluster, _, _ := strings.Cut(name, "//")
		return !b.local(cluster)
	}
	namespace, host, _ := strings.Cut(name, "/")
	short, _, _ := strings.Cut(host, ".")
	service := registry.Name{Namespace: namespace, Name: short}
	return rank == rankService && b.built[service] != nil && strings.HasPrefix(host, b.twinHost(service, anywhere)) &&
		!b.hasLocal(service)
}

// withhold adds a namespace's resources to the batch: those that fit, and the rest as removals.
func (b *builder) withhold(namespace string, s *share) {
	key := registry.Key{Kind: registry.Namespaces, Name: registry.Name{Name: namespace}}
	defer b.warnings.collect(key)()
	ranks := make(map[string]int, len(s.resources))
	for key := range s.resources {
		if _, ranks[key] = classify(key); b.remote(key, ranks[key]) {
			ranks[key] += rankRemote
		}
	}
	var used size
	withheld, stable := 0, 0 // the latter are not counted among the former
	for _, key := range slices.SortedFunc(maps.Keys(ranks), func(x, y string) int {
		return cmp.Or(ranks[x]-ranks[y], strings.Compare(x, y))
	}) {
		if used.add(s.resources[key], 1); used.fits() {
			b.batch[key] = s.resources[key]
		} else {
			b.batch.remove(key)
			if ranks[key] == rankStable {
				stable++
			} else {
				withheld++
			}
		}
	}
	if stable > 0 && withheld == 0 {
		b.warn(&registry.Object{Key: key}, "it is at its limits, so a new policy may leave open connections open")
	}
	if withheld > 0 {
		b.warn(&registry.Object{Key: key}, "%d of its %s cannot be sent, so its pods may refuse connections: "+
			"the limits are %d MiB of names and %d MiB in all",
			withheld, human.Count(len(ranks)-stable, "resource"), maxListed>>20, maxEncoded>>20)
	}
}
