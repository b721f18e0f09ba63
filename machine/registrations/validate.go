package registrations

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/selector"
)

const (
	maxHint = 1024 // the Workload API's limit
	// maxPerTarget keeps a machine's own registrations and its group's within the SVIDs that an agent may report.
	maxPerTarget = 400
)

// parse validates a request, except for its names and lifetimes.
func (g *Registry) parse(q *adminv1.CreateRegistrationRequest) (*document.Registration, error) {
	domains := g.config.Rows.Document().Names(g.config.Domain)
	id, err := machine.ParseID(q.GetSpiffeId(), domains, g.config.Profile)
	if err != nil {
		return nil, err
	}
	set, err := selector.ParseAll(q.GetSelectors())
	switch name := q.GetMachine() + q.GetGroup(); {
	case (q.GetMachine() == "") == (q.GetGroup() == ""):
		return nil, errors.New("specify either --machine NAME or --group GROUP")
	case !join.ValidName(name):
		return nil, fmt.Errorf("%.80q is not a valid name: use up to 128 letters, digits, '.', '_' and '-'", name)
	case err != nil:
		return nil, err
	case len(set) == 0:
		return nil, errors.New("specify at least one --selector, such as user:www-data or unit:web.service")
	case len(q.GetHint()) > maxHint || strings.ContainsFunc(q.GetHint(), unicode.IsControl):
		return nil, fmt.Errorf("the hint must have at most %d bytes and no control characters", maxHint)
	}
	return &document.Registration{
		Path: id.Path(), Machine: q.GetMachine(), Group: q.GetGroup(), Selectors: set.Strings(), Hint: q.GetHint(),
		Created: time.Now().UTC(),
	}, nil
}

// idOf derives a registration's ID from its contents, so that an ID never changes its meaning. The optional parts are
// hashed only if they are set.
func idOf(r *document.Registration) string {
	contents := fmt.Appendf(nil, "chancery registration v1\n%s\n%s\n%s\n%s\n%s", r.Path, r.Machine, r.Group,
		r.Hint, strings.Join(r.Selectors, "\n"))
	if r.HasTerms() {
		contents = fmt.Appendf(contents, "\n\n%q\n%s\n%d\n%d", r.DNSNames, r.CommonName, r.TTL, r.JWTTTL)
	}
	if r.DescribesPrograms() {
		contents = fmt.Appendf(contents, "\n\nprograms\n%q\n%t", r.Probes, r.KeysInMemory)
	}
	if r.KeyType != "" {
		contents = fmt.Appendf(contents, "\n\nkey type\n%s", r.KeyType)
	}
	sum := sha256.Sum256(contents)
	return hex.EncodeToString(sum[:10])
}

// targetOf describes the machine or the group that a registration is for.
func targetOf(r *document.Registration) string {
	if r.Group != "" {
		return "group " + r.Group
	}
	return "machine " + r.Machine
}
