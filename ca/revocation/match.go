package revocation

import (
	"bytes"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Predicates indexes revocations for matching against log entries. CA and server certificates match only by serial.
type Predicates struct {
	All     []document.Revocation // in the order of the document
	ByID    map[string]int
	Serials map[string]int // of those by serial
	line    []trust.Domain
	ids     map[string][]int // by path
	nodes   map[[2]string][]int
	names   map[string]bool // of the nodes
	before  int             // the latest revocation by time alone, which covers the others; -1 if none
}

// NewPredicates indexes the revocations of a trust domain lineage. An identity is revoked in all of its domains.
func NewPredicates(line []trust.Domain, all []document.Revocation) *Predicates {
	p := &Predicates{
		line: line, All: all, ByID: map[string]int{}, Serials: map[string]int{}, ids: map[string][]int{},
		nodes: map[[2]string][]int{}, names: map[string]bool{}, before: -1,
	}
	for i, r := range all {
		p.ByID[r.ID] = i
		switch {
		case r.Serial != "":
			p.Serials[r.Serial] = i
		case r.SPIFFEID != "":
			path := document.IdentityPath(r.SPIFFEID)
			p.ids[path] = append(p.ids[path], i)
		case r.Node != "":
			at := [2]string{r.Cluster, r.Node}
			p.nodes[at] = append(p.nodes[at], i)
			p.names[r.Node] = true
		case p.before < 0 || r.IssuedBefore.After(*all[p.before].IssuedBefore):
			p.before = i
		}
	}
	return p
}

// Of reports whether the index was built for this lineage.
func (p *Predicates) Of(line []trust.Domain) bool { return slices.Equal(p.line, line) }

// NeedLog reports whether any revocation needs the issuance log to find its certificates.
func (p *Predicates) NeedLog() bool { return len(p.All) > len(p.Serials) }

// Match returns the index of the first predicate that matches an intent's certificate, or -1. A node matches only what
// was issued before it was revoked, so it can get new certificates.
func (p *Predicates) Match(e *audit.Record) int {
	if i, ok := p.Serials[e.Serial]; ok {
		return i
	}
	id, err := trust.ParseID(e.SPIFFEID)
	// a signing certificate, or the server's own
	if err != nil || id.Reserved() || !slices.Contains(p.line, id.Domain()) {
		return -1
	}
	if i := p.matchPath(id.Path(), e.Time); i >= 0 {
		return i
	}
	if e.Requester.Node != "" {
		if i := p.matchPath(e.Requester.User, e.Time); i >= 0 { // a pod's registration falls with its service account
			return i
		}
	}
	return p.matchNode(e.Requester.Cluster, e.Requester.Node, e.Time)
}

// matchNode is Match for the revocations that cover every identity on a node, which may be empty.
func (p *Predicates) matchNode(cluster, node string, issued time.Time) int {
	for _, i := range p.nodes[[2]string{cluster, node}] {
		r := &p.All[i]
		issuedEarlier := !issued.After(r.Time)
		if r.IssuedBefore != nil {
			issuedEarlier = issued.Before(*r.IssuedBefore)
		}
		if issuedEarlier {
			return i
		}
	}
	if p.before >= 0 && issued.Before(*p.All[p.before].IssuedBefore) {
		return p.before
	}
	return -1
}

// matchPath is Match for the revocations of one identity.
func (p *Predicates) matchPath(path string, issued time.Time) int {
	for _, i := range p.ids[path] {
		if end := p.All[i].Restored; end == nil || !issued.After(*end) {
			return i
		}
	}
	return -1
}

// Prefixes of the relevant JSON fields. They cannot occur inside a string, where quotes are escaped. Of two fields with
// one name, the certificate's precedes the requester's.
var (
	intentMark   = []byte(`"event":"intent"`)
	notAfterMark = []byte(`"not_after":"`)
	serialMark   = []byte(`"serial":"`)
	idMark       = []byte(`"spiffe_id":"`)
	nodeMark     = []byte(`"node":"`)
	userMark     = []byte(`"user":"`)
)

// textAfter returns the string value that follows a prefix.
func textAfter(raw, mark []byte) []byte {
	_, rest, _ := bytes.Cut(raw, mark)
	text, _, _ := bytes.Cut(rest, []byte{'"'})
	return text
}

// MayMatch reports, without decoding an entry, whether it may be the intent of an unexpired, revoked certificate.
func (p *Predicates) MayMatch(raw []byte, now time.Time) bool {
	if !bytes.Contains(raw, intentMark) {
		return false
	}
	// even if expired, or it would count as missing from all logs
	if _, ok := p.Serials[string(textAfter(raw, serialMark))]; ok {
		return true
	}
	if t, err := time.Parse(time.RFC3339Nano, string(textAfter(raw, notAfterMark))); err == nil && !t.After(now) {
		return false
	}
	if p.before >= 0 {
		return true
	}
	node := textAfter(raw, nodeMark)
	return p.ids[document.IdentityPath(string(textAfter(raw, idMark)))] != nil || p.names[string(node)] ||
		bytes.IndexByte(node, '\\') >= 0 || p.ids[string(textAfter(raw, userMark))] != nil
}
