package revocation

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Predicates indexes revocations for matching against log entries. CA and server certificates match only by serial.
type Predicates struct {
	All     []document.Revocation // in the order of the document
	ByID    map[string]int        // indexes into All, like the other values below
	Serials map[string]int        // the revocations by serial
	lineage []trust.Domain
	ids     map[string][]int    // the revocations of identities, by path
	nodes   map[[2]string][]int // the revocations of nodes, by cluster and node
	names   map[string]bool     // the names of those nodes, for MayMatch
	before  []int               // those by time alone: first those that close connections, then by the latest cutoff

	ancestors ancestors // the serials whose renewals are revoked with them
}

// NewPredicates indexes the revocations of a trust domain lineage. An identity is revoked in all of its domains.
func NewPredicates(line []trust.Domain, all []document.Revocation) *Predicates {
	p := &Predicates{
		lineage: line, All: all, ByID: map[string]int{}, Serials: map[string]int{}, ids: map[string][]int{},
		nodes: map[[2]string][]int{}, names: map[string]bool{}, ancestors: ancestors{},
	}
	for i, r := range all {
		p.ByID[r.ID] = i
		switch {
		case r.Serial != "":
			p.Serials[r.Serial] = i
			if coversRenewals(&r) {
				p.ancestors[ca.MarkOf(r.Serial)] = i
			}
		case r.SPIFFEID != "":
			path := document.IdentityPath(r.SPIFFEID)
			p.ids[path] = append(p.ids[path], i)
		case r.Node != "":
			at := [2]string{r.Cluster, r.Node}
			p.nodes[at] = append(p.nodes[at], i)
			p.names[r.Node] = true
		default:
			p.before = append(p.before, i)
		}
	}
	slices.SortStableFunc(p.before, func(a, b int) int { return all[b].Cutoff().Compare(all[a].Cutoff()) })
	// A routine revocation must not take the reason keyCompromise from an entry.
	closes := func(i int) bool { return all[i].Closes() }
	p.before = append(collect.Filter(p.before, closes), slices.DeleteFunc(slices.Clone(p.before), closes)...)
	return p
}

// Of reports whether the index was built for this lineage.
func (p *Predicates) Of(line []trust.Domain) bool { return slices.Equal(p.lineage, line) }

// NeedLog reports whether any revocation needs the issuance log to recognize its certificates.
func (p *Predicates) NeedLog() bool { return len(p.ids)+len(p.nodes)+len(p.before) > 0 }

// mayMatchFuture reports whether a revocation can match a certificate that is yet to be logged. A serial is issued only
// once, so a revocation by serial can do so only if it covers renewals.
func (p *Predicates) mayMatchFuture() bool { return p.NeedLog() || len(p.ancestors) > 0 }

// coversRenewals reports whether the revocation with index i also covers renewals. It is false for -1.
func (p *Predicates) coversRenewals(i int) bool { return i >= 0 && coversRenewals(&p.All[i]) }

// Match returns the index of the first predicate that matches an intent's certificate, or -1. A node matches only what
// was issued before it was revoked, so it can get new certificates.
func (p *Predicates) Match(e *audit.Record) int {
	return p.match(e, func(r *document.Revocation) bool { return r.Covers(e.Time) })
}

// Covering returns the indexes of all revocations that cover each intent's certificate. An intent is the log entry that
// precedes a signature. Covering follows renewals through the intents, which must be in the order of issuance. Unlike a
// server's search, it compares only times.
func (p *Predicates) Covering(intents []*audit.Record) [][]int {
	all := make([][]int, len(intents))
	revoked := maps.Clone(p.ancestors)
	for n, e := range intents {
		if i, named := p.Serials[e.Serial]; named {
			all[n] = append(all[n], i)
		}
		if i := revoked.match(ca.AncestorsOf(e)); i >= 0 {
			all[n] = append(all[n], i)
			revoked[ca.MarkOf(e.Serial)] = i
		}
		// The callback never accepts a revocation, so it is called for every candidate.
		p.matchNonSerial(e, func(r *document.Revocation) bool {
			if r.Covers(e.Time) {
				all[n] = append(all[n], p.ByID[r.ID])
			}
			return false // go on to the next
		})
	}
	return all
}

// match returns the index of the first revocation that matches an intent's certificate, or -1. covers says whether the
// certificate is within a revocation's cutoff.
func (p *Predicates) match(e *audit.Record, covers func(*document.Revocation) bool) int {
	i, named := p.Serials[e.Serial]
	if !named {
		i = p.matchNonSerial(e, covers)
	}
	// A held revocation does not turn on the proxies' CRLs, so any other one that matches is preferred.
	if i >= 0 && p.All[i].Held() {
		if other := p.matchNonSerial(e, func(r *document.Revocation) bool { return covers(r) && !r.Held() }); other >= 0 {
			return other
		}
	}
	return i
}

// matchNonSerial returns the first revocation that is not by serial, selects an intent's certificate and satisfies
// covers, or -1. It tries those of the identity, of the requester's service account, of the node, and then those by
// time alone.
func (p *Predicates) matchNonSerial(e *audit.Record, covers func(*document.Revocation) bool) int {
	id, err := trust.ParseID(e.SPIFFEID)
	// CA certificates and the server's own match only by serial.
	if err != nil || ca.IsOwn(id) || !slices.Contains(p.lineage, id.Domain()) {
		return -1
	}
	var byAccount []int
	// A pod can get another identity through a registration. Revoking the pod's service account revokes that SVID too.
	if e.Requester.Node != "" {
		byAccount = p.ids[e.Requester.User]
	}
	byNode := p.nodes[[2]string{e.Requester.Cluster, e.Requester.Node}]
	return p.first(covers, p.ids[id.Path()], byAccount, byNode, p.before)
}

// first returns the first of the listed revocations for which covers is true, or -1.
func (p *Predicates) first(covers func(*document.Revocation) bool, lists ...[]int) int {
	for _, list := range lists {
		for _, i := range list {
			if covers(&p.All[i]) {
				return i
			}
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

// expiredBy reports, without decoding an intent, whether its certificate has expired by a time.
func expiredBy(raw []byte, now time.Time) bool {
	t, err := time.Parse(time.RFC3339Nano, string(textAfter(raw, notAfterMark)))
	return err == nil && !t.After(now)
}

// MayMatch reports, without decoding an entry, whether it may be the intent of an unexpired, revoked certificate.
func (p *Predicates) MayMatch(raw []byte, now time.Time) bool {
	if !bytes.Contains(raw, intentMark) {
		return false
	}
	// A revoked serial matches even after its expiry. Otherwise it would count as missing from all logs.
	if _, ok := p.Serials[string(textAfter(raw, serialMark))]; ok {
		return true
	}
	if expiredBy(raw, now) {
		return false
	}
	if len(p.before) > 0 {
		return true
	}
	node := textAfter(raw, nodeMark)
	// A node name with a JSON escape cannot be compared as text, so it may match.
	return p.ids[document.IdentityPath(string(textAfter(raw, idMark)))] != nil || p.names[string(node)] ||
		bytes.IndexByte(node, '\\') >= 0 || p.ids[string(textAfter(raw, userMark))] != nil
}
