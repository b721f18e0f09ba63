package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// The values of defaultCommonName.
const (
	commonNameDerived = "derived"
	commonNameDNS     = "dns"
)

func checkDefaultCommonName(value string) error {
	if value != "" && value != commonNameDerived && value != commonNameDNS {
		return fmt.Errorf("defaultCommonName: %.40q is unknown; use %s or %s", value, commonNameDerived, commonNameDNS)
	}
	return nil
}

// sharedNameProblems reports the first common name that several service accounts get from a Service.
func sharedNameProblems(s *replicaState, names *dnsnames.Guard) []health.Finding {
	if s.derivesNames() {
		return nil
	}
	shared := names.SharedFirstNames()
	if len(shared) == 0 {
		return nil
	}
	name := slices.Min(slices.Collect(maps.Keys(shared)))
	problem := "is the common name of the service accounts " + text.Shorten(strings.Join(shared[name], ", "), 300)
	if len(shared) > 1 {
		problem += fmt.Sprintf("; %d names are shared in all", len(shared))
	}
	return []health.Finding{health.Found("names.shared", health.Warning, name, "%s", problem)}
}
