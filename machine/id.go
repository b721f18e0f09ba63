package machine

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// ParseID reads a SPIFFE ID in one of a CA's trust domains, or a path in the first of them, which is the current one.
func ParseID(text string, domains []trust.Domain, profile *ca.Profile) (trust.ID, error) {
	if strings.HasPrefix(text, "/") {
		text = domains[0].URI() + text
	} else if !strings.HasPrefix(text, "spiffe:") && !strings.Contains(text, "://") {
		return trust.ID{}, fmt.Errorf("invalid ID %.80q: expected a path such as /web, or a SPIFFE ID", text)
	}
	id, err := trust.ParseID(text)
	switch {
	case err != nil:
		return trust.ID{}, err
	case !slices.Contains(domains, id.Domain()):
		return trust.ID{}, fmt.Errorf("%s is not in trust domain %s", id, domains[0])
	case id.Reserved():
		return trust.ID{}, fmt.Errorf("%s is reserved for Chancery itself; choose a path outside /chancery", id)
	}
	return id, CheckProfile(id, profile)
}

// CheckProfile returns an error if the profile would refuse a machine an SVID with this ID.
func CheckProfile(id trust.ID, profile *ca.Profile) error {
	if !profile.ForMachines().AllowsPath(id) {
		return fmt.Errorf("%s matches no pattern of profile.idPaths in the server's config", id)
	}
	return nil
}
