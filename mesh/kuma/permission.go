package kuma

import (
	"cmp"
	"fmt"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// permission is the Value of a TrafficPermission.
type permission struct {
	meta
	Name                  string
	Sources, Destinations []Tags
	// Outranks marks the stand-in for an invalid permission whose destinations cannot be read. It wins over all others.
	Outranks bool
}

type selectors []struct {
	Match Tags `json:"match"`
}

func parsePermission(o *registry.Object, data []byte) (any, []policy.Problem) {
	var spec struct {
		Sources      selectors `json:"sources"`
		Destinations selectors `json:"destinations"`
	}
	p := decode(o, data, true, &spec)
	if p.problems != nil {
		return p.result(nil)
	}
	for i, s := range spec.Sources {
		p.warnUnknownTags(fmt.Sprintf("sources[%d].match", i), s.Match, false)
	}
	return p.result(&permission{
		meta: p.meta, Name: o.Name.Name, Sources: p.selectors("sources", spec.Sources),
		Destinations: p.selectors("destinations", spec.Destinations),
	})
}

// selectors validates a list of sources or destinations, and returns the tags of each.
func (p *parser) selectors(field string, in selectors) (all []Tags) {
	if len(in) == 0 {
		p.fail(field, "must have at least one element")
	}
	for i, s := range in {
		at := fmt.Sprintf("%s[%d].match", field, i)
		p.values(at, s.Match, validSelector)
		if len(s.Match) == 0 {
			p.fail(at, "must have at least one tag")
		}
		all = append(all, s.Match)
	}
	return all
}

func (p *permission) String() string { return p.describe(TrafficPermissions, p.Name) }

// rank is how specific a selector is: the number of its tags, and of those that have an exact value.
type rank struct{ tags, exact int }

func (r rank) compare(o rank) int { return cmp.Or(r.tags-o.tags, r.exact-o.exact) }

// match returns the selector's rank if it matches the tags, and otherwise the zero rank.
func (t Tags) match(tags Tags) (r rank) {
	for key, want := range t {
		got, ok := tags[key]
		if !ok || (want != "*" && want != got) {
			return rank{}
		}
		r.tags++
		if want != "*" {
			r.exact++
		}
	}
	return r
}

// choose returns the one permission that applies to a service, or nil, and all that match it. The most specific
// destination wins, then the newest permission, then the smallest name. Sources play no part.
func choose(all []*permission, tags Tags) (best *permission, matching []*permission) {
	var top rank
	for _, p := range all {
		var own rank
		for _, d := range p.Destinations {
			if r := d.match(tags); r.compare(own) > 0 {
				own = r
			}
		}
		if own.tags == 0 {
			continue
		}
		matching = append(matching, p)
		if p.Outranks {
			own.tags = maxValues
		}
		outranksBest := best == nil ||
			cmp.Or(own.compare(top), p.Created.Compare(best.Created), cmp.Compare(best.Name, p.Name)) > 0
		if outranksBest {
			best = p
			top = own
		}
	}
	return best, matching
}
