package registrations

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/api/registrationsv1"
	"github.com/chancery-project/chancery/internal/enroll"
	"github.com/chancery-project/chancery/internal/selector"
	"github.com/chancery-project/chancery/internal/server/machineid"
)

const (
	maxHint = 1024 // the Workload API's limit
	// maxPerTarget keeps a machine's own registrations and its group's within the SVIDs that an agent may report.
	maxPerTarget = 400
	// maxBytes limits all registrations together, about 3,000 typical ones. In Kubernetes the whole document must fit
	// in 1 MiB after compression, and rotations and revocations must always find room.
	maxBytes = 512 << 10
)

// parse validates a request.
func (g *Registry) parse(q *registrationsv1.CreateRegistrationRequest) (*document.Registration, error) {
	domains := g.config.Authority.Document().Names(g.config.Authority.Domain())
	id, err := machineid.Parse(q.GetSpiffeId(), domains, g.config.Profile)
	if err != nil {
		return nil, err
	}
	set, err := selector.ParseAll(q.GetSelectors())
	switch name := q.GetMachine() + q.GetGroup(); {
	case (q.GetMachine() == "") == (q.GetGroup() == ""):
		return nil, errors.New("specify either --machine NAME or --group GROUP")
	case !enroll.ValidName(name):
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

// idOf derives a registration's ID from its contents, so that an ID never changes its meaning.
func idOf(r *document.Registration) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "chancery registration v1\n%s\n%s\n%s\n%s\n%s", r.Path, r.Machine, r.Group,
		r.Hint, strings.Join(r.Selectors, "\n")))
	return hex.EncodeToString(sum[:10])
}

// add adds a new registration to a document, if it fits.
func add(doc *document.Document, id string, r *document.Registration) error {
	count := 0
	for otherID, other := range doc.Registrations {
		if targetOf(other) != targetOf(r) {
			continue
		}
		if other.Path == r.Path && slices.Equal(other.Selectors, r.Selectors) {
			return fmt.Errorf("registration %s differs only in its hint, %q; delete it first", otherID, other.Hint)
		}
		count++
	}
	if count >= maxPerTarget {
		return fmt.Errorf("%s already has %d registrations, which is the limit", targetOf(r), count)
	}
	if doc.Registrations == nil {
		doc.Registrations = map[string]*document.Registration{}
	}
	doc.Registrations[id] = r
	data, err := json.Marshal(doc.Registrations)
	if err == nil && len(data) > maxBytes {
		return fmt.Errorf("the registrations would exceed their limit of %d KiB; delete some, or register groups "+
			"instead of single machines", maxBytes>>10)
	}
	return err
}

func (t target) String() string {
	if t.group != "" {
		return "group " + t.group
	}
	return "machine " + t.machine
}
