package compare

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// This file numbers all callers, so that a set of them is a few ranges of positions (spans). A cut is a position at
// which some rule may start or stop matching. The peers between two cuts are decided alike, so only one of them is
// tried.

// span is the peers from one position up to, but not including, another.
type span struct{ from, to int }

// spans is a set of peers. Its spans are sorted and disjoint.
type spans []span

// union sorts and merges spans in place.
func union(all []span) spans {
	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	out := all[:0]
	for _, s := range all {
		if n := len(out); n > 0 && s.from <= out[n-1].to {
			out[n-1].to = max(out[n-1].to, s.to)
		} else {
			out = append(out, s)
		}
	}
	return out
}

// intersect returns the peers that are in both sets.
func (a spans) intersect(b spans) spans {
	if len(a) > len(b) {
		a, b = b, a
	}
	var out spans
	for _, s := range a {
		for i := b.after(s.from); i < len(b) && b[i].from < s.to; i++ {
			out = append(out, span{max(s.from, b[i].from), min(s.to, b[i].to)})
		}
	}
	return out
}

// meets reports whether a peer is in both sets.
func (a spans) meets(b spans) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	return slices.ContainsFunc(a, func(s span) bool {
		i := b.after(s.from)
		return i < len(b) && b[i].from < s.to
	})
}

// after returns the index of the first span that ends after a position.
func (a spans) after(position int) int {
	return sort.Search(len(a), func(i int) bool { return a[i].to > position })
}

func (a spans) size() int {
	return collect.Sum(a, func(s span) int { return s.to - s.from })
}

// Fields of identity that only grants test.
const (
	fieldDNS     policy.Field = "dns"
	fieldClients policy.Field = "clients" // values are policy.Clients
)

// peers are all callers: plaintext, TLS without a certificate, DNS identities, and SPIFFE IDs. They are sorted, so that
// most identity values select a few spans.
type peers struct {
	list    []policy.Peer
	spiffe  int // the position of the first SPIFFE ID
	columns map[policy.Field]*column
	// odd are the IDs whose namespace and account an enforcer may read in several ways.
	odd      []span
	selected map[selector]*selection
}

type selector struct {
	field policy.Field
	value policy.Value
}

// selection holds the peers that an identity value may match, and the positions where the result may change.
type selection struct {
	peers spans
	cuts  []int
}

// column finds peers by one attribute. Both lists are sorted by key. backward has the keys reversed, to find suffixes.
type column struct{ forward, backward []entry }

type entry struct {
	key  string
	peer int
}

// withoutID returns the peers without a SPIFFE ID that the sets tell apart, in order.
func withoutID(sets []*policy.Set) []policy.Peer {
	tls := false
	names := map[string]bool{}
	for _, set := range sets {
		for g := range witness.Grants(set) {
			tls = tls || g.Clients == policy.ClientsTLS
			accounts := map[string]bool{}
			for _, a := range g.Accounts {
				namespace, name, _ := strings.Cut(a, "/")
				accounts[name+"."+namespace] = true
			}
			for _, name := range g.Names {
				// The SPIFFE ID of a local account stands for its DNS name.
				if account, _, _ := strings.Cut(name, ".serviceaccount.identity."); !accounts[account] {
					names[strings.Replace(name, "*", "chancery-probe", 1)] = true
				}
			}
		}
	}
	out := []policy.Peer{{}}
	if tls {
		out = append(out, policy.Peer{TLS: true})
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		out = append(out, policy.Peer{DNS: name})
	}
	return out
}

// newPeers returns the known peers and those that the sets name.
func newPeers(o Options, sets []*policy.Set) *peers {
	ids := slices.DeleteFunc(witness.Peers(o.Own, o.Peers, sets...), trust.ID.IsZero)
	slices.SortFunc(ids, func(a, b trust.ID) int { return strings.Compare(a.String(), b.String()) })
	p := &peers{list: withoutID(sets), selected: map[selector]*selection{},
		columns: map[policy.Field]*column{policy.FieldPrincipal: {}, policy.FieldTrustDomain: {},
			policy.FieldNamespace: {}, policy.FieldServiceAccount: {}, fieldDNS: {}, fieldClients: {}}}
	p.spiffe = len(p.list)
	for _, id := range ids {
		p.list = append(p.list, policy.Peer{ID: id})
	}
	for i := 1; i < len(p.list); i++ { // peer 0 is plaintext, which has no attributes
		add := func(f policy.Field, key string) {
			c := p.columns[f]
			c.forward = append(c.forward, entry{key, i})
			c.backward = append(c.backward, entry{reverse(key), i})
		}
		id := p.list[i].ID
		add(fieldClients, string(policy.ClientsTLS))
		if p.list[i].TLS {
			continue
		}
		add(fieldClients, string(policy.ClientsAuthenticated))
		if id.IsZero() {
			add(fieldDNS, p.list[i].DNS)
			continue
		}
		add(policy.FieldPrincipal, strings.TrimPrefix(id.String(), "spiffe://"))
		add(policy.FieldTrustDomain, id.Domain().String())
		if namespace, account, ok := id.Workload(); ok && namespace != "ns" {
			add(policy.FieldNamespace, namespace)
			add(policy.FieldServiceAccount, namespace+"/"+account)
		} else if strings.Contains(id.String(), "/ns/") {
			p.odd = append(p.odd, span{i, i + 1})
		}
	}
	for _, c := range p.columns {
		for _, entries := range [][]entry{c.forward, c.backward} {
			slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.key, b.key) })
		}
	}
	return p
}

func reverse(s string) string {
	b := []byte(s)
	slices.Reverse(b)
	return string(b)
}

func (p *peers) all() spans { return spans{{0, len(p.list)}} }

// isIdentity reports whether a field is of the peer's identity.
func (p *peers) isIdentity(f policy.Field) bool { return p.columns[f] != nil }

// selectBy returns the peers that one value of an identity field selects.
func (p *peers) selectBy(f policy.Field, v policy.Value) *selection {
	if s := p.selected[selector{f, v}]; s != nil {
		return s
	}
	entries := p.columns[f].forward
	key := v.Text
	if v.Type == policy.Suffix {
		entries = p.columns[f].backward
		key = reverse(key)
	}
	s := new(selection)
	var found []span
	first := sort.Search(len(entries), func(i int) bool { return entries[i].key >= key })
	for _, e := range entries[first:] {
		if !strings.HasPrefix(e.key, key) || (v.Type == policy.Exact && e.key != key) {
			break
		}
		found = append(found, span{e.peer, e.peer + 1})
		if f == policy.FieldTrustDomain && p.list[e.peer-1].ID.Domain() != p.list[e.peer].ID.Domain() {
			s.cuts = append(s.cuts, e.peer) // ztunnel matches a suffix only against the domains that it knows
		}
	}
	found = union(found)
	if f == policy.FieldNamespace || f == policy.FieldServiceAccount {
		found = append(found, p.odd...)
	}
	for _, one := range found {
		s.cuts = append(s.cuts, one.from, one.to)
	}
	s.peers = slices.Clone(union(found))
	p.selected[selector{f, v}] = s
	return s
}
