package dnsnames

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Grant gives a namespace names beyond its own.
type Grant struct {
	// Namespace is the namespace whose Certificates may have the names. Required.
	Namespace string `json:"namespace"`
	// Names lists patterns as in `dnsNames.allow`, such as a gateway's hosts. Only a pattern without a wildcard grants
	// a login as a common name, or the host of a webhook's URL. Required.
	Names []string `json:"names"`
}

// Grants holds the granted patterns, by namespace.
type Grants map[string][]pattern

// ParseGrants validates the list under a config key.
func ParseGrants(key string, list []Grant) (Grants, error) {
	all := Grants{}
	for i, g := range list {
		at := fmt.Sprintf("%s[%d]", key, i)
		if validation.IsDNS1123Label(g.Namespace) != nil {
			return nil, fmt.Errorf("%s.namespace: %.80q is not the name of a namespace", at, g.Namespace)
		}
		if len(g.Names) == 0 {
			return nil, fmt.Errorf("%s.names is empty; list patterns, such as *.example.org", at)
		}
		patterns, err := parsePatterns(at+".names", g.Names)
		if err != nil {
			return nil, err
		}
		for j, p := range patterns {
			if slices.Contains(strings.Split(string(p), ".")[1:], "svc") && isServiceName("a."+string(p)) {
				return nil, fmt.Errorf("%s.names[%d]: %.80q names Services, which belong to their own namespace "+
					"and need no grant", at, j, p)
			}
		}
		all[g.Namespace] = append(all[g.Namespace], patterns...)
	}
	return all, nil
}
