package ads

import (
	"slices"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/collect"
)

const maxEndpointSubscriptions = 200_000

var errTooManyNames = status.Errorf(codes.ResourceExhausted, "more than %d EDS names", maxEndpointSubscriptions)

// edsName holds the hashes of an endpoint set's name and of its destination's. A proxy that stops reading must not make
// the stream keep long names.
type edsName struct{ destination, name key }

func edsNameOf(name string) edsName { return edsName{keyOf(destinationOf(name)), keyOf(name)} }

// endpointNames are the endpoint sets to which a proxy subscribes.
type endpointNames struct {
	subscribed []key     // sorted
	asked      []edsName // those that were subscribed to since the last update
}

// bytes returns the memory that the names take.
func (e *endpointNames) bytes() int { return 8*len(e.subscribed) + 16*len(e.asked) }

// apply removes and adds the names of a request. It also deletes the removed ones from rejected.
func (e *endpointNames) apply(r *discoveryv3.DeltaDiscoveryRequest, rejected map[string]string) error {
	if names := r.GetResourceNamesUnsubscribe(); len(names) > 0 {
		gone := map[key]bool{}
		for _, name := range names {
			if _, found := slices.BinarySearch(e.subscribed, keyOf(name)); found {
				gone[keyOf(name)] = true
			}
			delete(rejected, name)
		}
		e.subscribed = slices.DeleteFunc(e.subscribed, func(k key) bool { return gone[k] })
	}
	if names := r.GetResourceNamesSubscribe(); len(names) > maxEndpointSubscriptions {
		return errTooManyNames
	} else if len(names) > 0 {
		for _, name := range names {
			e.subscribed = append(e.subscribed, keyOf(name))
			e.asked = append(e.asked, edsNameOf(name))
		}
		e.subscribed = collect.Distinct(e.subscribed)
	}
	if max(len(e.subscribed), len(e.asked)) > maxEndpointSubscriptions {
		return errTooManyNames
	}
	return nil
}

// wanted returns the changed endpoint sets that the proxy subscribes to, and those that it has just asked for. The name
// of an earlier version of a cluster gets no answer, so that version keeps its endpoints.
func (e *endpointNames) wanted(changed []*resource, resourcesOf func(destination key) *resources) []*resource {
	if len(e.asked) > 0 {
		seen := make(map[*resource]bool, len(changed))
		for _, r := range changed {
			seen[r] = true
		}
		for _, asked := range e.asked {
			owner := resourcesOf(asked.destination)
			if owner == nil {
				continue
			}
			r := collect.Find(owner.endpoints, func(r *resource) bool { return keyOf(r.Name) == asked.name })
			if r != nil && !seen[r] {
				seen[r] = true
				changed = append(changed, r)
			}
		}
		e.asked = nil
	}
	return slices.DeleteFunc(changed, func(r *resource) bool {
		_, subscribed := slices.BinarySearch(e.subscribed, keyOf(r.Name))
		return !subscribed
	})
}
