package hub

import (
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// This file handles two things that agents report about trust domains. An unknown authority is a signer in a federated
// trust domain that the agent's bundle lacks. A former name is a resource that a consumer still requests in a trust
// domain from which this CA has migrated.

// Limits on an agent's reports about trust domains.
const (
	maxUnknown     = 20  // trust domains with an unknown authority, per request
	maxFormer      = 20  // former names, per request
	maxFormerBytes = 300 // of one name
	maxShown       = 100 // agents that Former returns
)

// Former is an agent whose consumers request resources of a former trust domain.
type Former struct {
	Agent string
	Names []string
}

// formerUsers returns the agents whose consumers request resources of a trust domain. The caller holds the hub's lock.
func formerUsers(streams streamSet, d trust.Domain) (some []Former) {
	for s := range streams {
		names := collect.Filter(s.former, func(name string) bool {
			return name == d.URI() || strings.HasPrefix(name, d.URI()+"/")
		})
		if len(names) > 0 {
			some = append(some, Former{s.name(), names})
		}
	}
	return some
}

// checkDomains validates an agent's reports about trust domains.
func checkDomains(m *chanceryv1.SyncRequest) error {
	if n := len(m.GetUnknownAuthorities()); n > maxUnknown {
		return status.Errorf(codes.InvalidArgument,
			"%d trust domains reported with unknown authorities; the limit is %d", n, maxUnknown)
	}
	for _, d := range m.GetUnknownAuthorities() {
		if _, err := trust.ParseDomain(d); err != nil {
			return status.Errorf(codes.InvalidArgument, "unknown authorities: %v", err)
		}
	}
	if n := len(m.GetFormerNames()); n > maxFormer {
		return status.Errorf(codes.InvalidArgument, "%d names of former trust domains reported; the limit is %d",
			n, maxFormer)
	}
	for _, name := range m.GetFormerNames() {
		if len(name) > maxFormerBytes {
			return status.Errorf(codes.InvalidArgument,
				"a name of a former trust domain is %d bytes long; the limit is %d", len(name), maxFormerBytes)
		}
	}
	return nil
}
