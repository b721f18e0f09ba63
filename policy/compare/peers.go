package compare

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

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

func (a spans) size() (n int) {
	for _, s := range a {
		n += s.to - s.from
	}
	return n
}

// peers are all callers, sorted by ID with plaintext first. In that order most identity values select a few spans.
type peers struct {
	ids     []trust.ID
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

// column finds peers by one attribute. Backward has the same entries with reversed keys.
type column struct{ forward, backward []entry }

type entry struct {
	key  string
	peer int
}

func newPeers(ids []trust.ID) *peers {
	ids = slices.DeleteFunc(slices.Clone(ids), trust.ID.IsZero)
	slices.SortFunc(ids, func(a, b trust.ID) int { return strings.Compare(a.String(), b.String()) })
	p := &peers{ids: append([]trust.ID{{}}, slices.Compact(ids)...), selected: map[selector]*selection{},
		columns: map[policy.Field]*column{policy.FieldPrincipal: {}, policy.FieldTrustDomain: {},
			policy.FieldNamespace: {}, policy.FieldServiceAccount: {}}}
	for i := 1; i < len(p.ids); i++ {
		add := func(f policy.Field, key string) {
			c := p.columns[f]
			c.forward, c.backward = append(c.forward, entry{key, i}), append(c.backward, entry{reverse(key), i})
		}
		id := p.ids[i]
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

func (p *peers) all() spans { return spans{{0, len(p.ids)}} }

// isIdentity reports whether a field is of the peer's identity.
func (p *peers) isIdentity(f policy.Field) bool { return p.columns[f] != nil }

// selectBy returns the peers that one value of an identity field selects.
func (p *peers) selectBy(f policy.Field, v policy.Value) *selection {
	if s := p.selected[selector{f, v}]; s != nil {
		return s
	}
	entries, key := p.columns[f].forward, v.Text
	if v.Type == policy.Suffix {
		entries, key = p.columns[f].backward, reverse(key)
	}
	s := new(selection)
	var found []span
	first := sort.Search(len(entries), func(i int) bool { return entries[i].key >= key })
	for _, e := range entries[first:] {
		if !strings.HasPrefix(e.key, key) || v.Type == policy.Exact && e.key != key {
			break
		}
		found = append(found, span{e.peer, e.peer + 1})
		if f == policy.FieldTrustDomain && p.ids[e.peer-1].Domain() != p.ids[e.peer].Domain() {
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
