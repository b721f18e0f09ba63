package global

import (
	"fmt"
	"net/netip"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Limits on what one cluster exports. The first two are for each Service, and the quotas are in units of Cost.
const (
	MaxEndpoints   = 1000
	MaxAccounts    = 16
	NamespaceQuota = 10_000
	ClusterQuota   = 100_000
)

// MaxClusters limits the clusters of a Group.
const MaxClusters = 64

// Export is one cluster's part of a global Service. It is immutable, and its JSON form is also its wire form.
type Export struct {
	// Accounts are the service accounts that may serve it. They are in the Service's namespace.
	Accounts []string `json:"accounts,omitempty"`
	// Endpoints are ready, and take mutual TLS.
	Endpoints []Endpoint `json:"endpoints,omitempty"`
}

// Endpoint is a backend of one port of a Service.
type Endpoint struct {
	Port   uint16         `json:"port"` // that clients dial
	Target netip.AddrPort `json:"target"`
}

// Exports holds exports by the NAMESPACE/NAME of their Services. In a change, nil removes one.
type Exports map[string]*Export

// Cost returns what an export takes of the quotas. A removal, which is nil, counts like an empty export.
func Cost(x *Export) int {
	if x == nil {
		return 1
	}
	return 1 + len(x.Accounts) + len(x.Endpoints)
}

// Check returns an error if an export, which may be nil, is malformed or too large.
func Check(service string, x *Export) error {
	namespace, name, _ := strings.Cut(service, "/")
	if len(validation.IsDNS1123Label(namespace))+len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("%.80q is not the NAMESPACE/NAME of a Service", service)
	}
	if x == nil {
		return nil
	}
	if len(x.Endpoints) > MaxEndpoints || len(x.Accounts) > MaxAccounts {
		return fmt.Errorf("%s has %d endpoints and %d service accounts; the limits are %d and %d", service,
			len(x.Endpoints), len(x.Accounts), MaxEndpoints, MaxAccounts)
	}
	for _, account := range x.Accounts {
		if len(validation.IsDNS1123Subdomain(account)) > 0 {
			return fmt.Errorf("%s has the invalid service account %.80q", service, account)
		}
	}
	for _, e := range x.Endpoints {
		if e.Port == 0 || e.Target.Port() == 0 || e.Target.Addr().Zone() != "" {
			return fmt.Errorf("%s has the invalid endpoint %.80q for port %d", service, e.Target, e.Port)
		}
	}
	return nil
}
