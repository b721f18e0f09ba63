package xds

import (
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/collect"
)

// Resource is one version of a named resource, marshaled for the wire. It is immutable, so streams can share it.
type Resource struct {
	Name, Version string
	Packed        *anypb.Any // nil for a version that the client reported from an earlier stream
}

// Type describes a resource type and the limits on subscriptions to it.
type Type struct {
	URL string
	// Version returns the version of a response, given all of the subscription's resources in name order.
	Version func([]*Resource) string

	MaxNames   int // names in one subscription
	MaxNameLen int // bytes in one name
	MaxNodeID  int // bytes kept of the client's node ID

	// Wildcard makes "*", or a first request without names, subscribe to all resources. Without it, "*" is an
	// ordinary name.
	Wildcard bool
	// LimitDeltaRequests applies MaxNames to the subscribe list of each delta request too, duplicates included.
	LimitDeltaRequests bool
}

// CheckURL checks the type_url of a request. A client of a single-type service may omit it.
func (t *Type) CheckURL(url string) error {
	if url == "" || url == t.URL {
		return nil
	}
	return status.Errorf(codes.InvalidArgument, "unsupported type_url %.200q; this service serves only %q", url, t.URL)
}

func (t *Type) checkCount(names []string) error {
	if len(names) > t.MaxNames {
		return status.Errorf(codes.InvalidArgument, "request has %d resource names; at most %d are allowed",
			len(names), t.MaxNames)
	}
	return nil
}

func (t *Type) checkLengths(names []string) error {
	for _, name := range names {
		if len(name) > t.MaxNameLen {
			return status.Errorf(codes.InvalidArgument,
				"resource name %.80q... is %d bytes long; at most %d are allowed",
				name, len(name), t.MaxNameLen)
		}
	}
	return nil
}

func (t *Type) isWildcard(name string) bool { return t.Wildcard && name == "*" }

// Snapshot returns a state-of-the-world response without a nonce, which is the answer to a Fetch call.
func (t *Type) Snapshot(resources []*Resource) *discoveryv3.DiscoveryResponse {
	resp := &discoveryv3.DiscoveryResponse{TypeUrl: t.URL, VersionInfo: t.Version(resources)}
	resp.Resources = collect.Map(resources, func(r *Resource) *anypb.Any { return r.Packed })
	return resp
}
