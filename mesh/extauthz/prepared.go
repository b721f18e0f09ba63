package extauthz

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/sds/socket"
)

// forgetAfter is how long a process's prepared policies are kept after its last check.
const forgetAfter = 10 * time.Minute

// cache holds the prepared policies of each calling process.
type cache struct {
	mu  sync.Mutex // guards all, and the used field of its entries
	all map[process]*processPolicies
}

// process identifies a caller. The start time tells apart processes that have had the same PID.
type process struct {
	pid   int32
	start uint64
}

// processPolicies is one policy set of a process.
type processPolicies struct {
	of       *policy.Effective
	used     time.Time
	services sync.Map // the *preparedSet for each result of ForService
}

// of returns the prepared form of a process's policies for a Service, rebuilding it when they change.
func (c *cache) of(p socket.Peer, d *policy.Effective, service string, now time.Time) (*preparedSet, error) {
	services := &c.entry(process{p.PID, p.Start}, d, now).services
	forService := d.ForService(service)
	if r, ok := services.Load(forService); ok {
		return r.(*preparedSet), nil
	}
	r, err := prepareSet(forService)
	if err == nil {
		services.Store(forService, r)
	}
	return r, err
}

// entry returns a process's entry for a policy set. When it creates one, it also removes the entries that are no longer
// used.
func (c *cache) entry(key process, d *policy.Effective, now time.Time) *processPolicies {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.all[key]
	if p == nil || p.of != d {
		maps.DeleteFunc(c.all, func(_ process, p *processPolicies) bool { return now.Sub(p.used) > forgetAfter })
		p = &processPolicies{of: d}
		c.all = collect.Put(c.all, key, p)
	}
	p.used = now
	return p
}

// preparedSet is a policy set prepared for checks.
type preparedSet struct {
	set    *policy.Set
	tokens *jwt.Verifier
	uses   missing  // attributes that rules use
	meta   []string // filters whose metadata rules use
	names  []string // headers that rules use, in lower case

	mu       sync.Mutex                    // guards deciders
	deciders map[missing]*policy.Effective // by the attributes that a request lacks
}

// prepareSet prepares a policy set, and notes which of the optional attributes its rules use.
func prepareSet(d *policy.Effective) (*preparedSet, error) {
	r := &preparedSet{set: d.Set(), tokens: jwt.New(d.Set().Requests), deciders: map[missing]*policy.Effective{}}
	for _, a := range r.set.Authorizations {
		for _, rule := range a.Rules {
			for _, m := range rule.AllMatches() {
				r.uses |= missingFields[m.Field]
				if m.Field == policy.FieldMetadata && len(m.Key) > 0 {
					r.meta = append(r.meta, m.Key[0])
				}
				if m.Field == policy.FieldHeader && len(m.Key) > 0 {
					r.names = append(r.names, strings.ToLower(m.Key[0]))
				}
			}
		}
	}
	others := r.others()
	if len(others) < len(r.set.Authorizations) {
		s := *r.set
		s.Authorizations = others
		e, err := policy.NewEffective(&s)
		if err != nil {
			return nil, fmt.Errorf("preparing policies without the CUSTOM policies that name the agent: %w", err)
		}
		d = e
	}
	r.deciders[0] = d
	return r, nil
}

// others returns the policies without the CUSTOM ones that name the agent, whose answer is given by the remaining
// policies. An invalid CUSTOM policy stays, and denies.
func (r *preparedSet) others() []*policy.Authorization {
	names := map[string]bool{}
	for _, a := range r.set.Authorizations {
		if a.Action == policy.Custom && a.Broken == "" {
			names[a.Provider] = true
		}
	}
	// Policies with several providers all stay, unless the mesh allows several.
	if len(names) > 1 && !r.set.Mesh.SeveralProviders {
		return r.set.Authorizations
	}
	return slices.DeleteFunc(slices.Clone(r.set.Authorizations), func(a *policy.Authorization) bool {
		p, ok := r.set.Mesh.Providers[a.Provider]
		return a.Action == policy.Custom && a.Broken == "" && ok && p.Type == "agent" && p.Invalid == ""
	})
}

// decider returns the policies to apply when the proxy did not send some attributes. Access is never widened: an ALLOW
// rule that needs a missing attribute never matches, and other rules drop only that condition, so they match more.
func (r *preparedSet) decider(q *checkQuery) (*policy.Effective, error) {
	absent := q.missing
	// A proxy sends only the metadata that its configuration lists, so missing metadata may be unset or just not sent.
	if slices.ContainsFunc(r.meta, func(filter string) bool { return q.Peer.Metadata[filter] == nil }) {
		absent |= missingMetadata
	}
	// Rules match each occurrence of a header, and a value with a comma may have been two.
	hasComma := func(name string) bool {
		return slices.ContainsFunc(q.received[name], func(v string) bool { return strings.Contains(v, ",") })
	}
	if q.joined && slices.ContainsFunc(r.names, hasComma) {
		absent |= missingHeaders
	}
	absent &= r.uses
	// With no other proxy in front, the client's address is the connection's source.
	if absent&missingRemote != 0 && r.set.Workload.Edge().Direct() {
		absent &^= missingRemote
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if d, ok := r.deciders[absent]; ok {
		return d, nil
	}
	s := *r.deciders[0].Set()
	s.Authorizations = slices.Clone(s.Authorizations)
	for i, a := range s.Authorizations {
		s.Authorizations[i] = without(a, absent)
	}
	d, err := policy.NewEffective(&s)
	if err != nil {
		return nil, fmt.Errorf("preparing policies without the attributes that the proxy did not send: %w", err)
	}
	r.deciders[absent] = d
	return d, nil
}

// without returns a policy for requests that lack some attributes. It drops each ALLOW rule that tests one of them, and
// removes those tests from other rules.
func without(a *policy.Authorization, absent missing) *policy.Authorization {
	hidden := func(m policy.Match) bool { return missingFields[m.Field]&absent != 0 }
	visible := func(c policy.Clause) policy.Clause { return slices.DeleteFunc(slices.Clone(c), hidden) }
	c := *a
	c.Rules = nil
	for _, rule := range a.Rules {
		if !slices.ContainsFunc(rule.AllMatches(), hidden) {
			c.Rules = append(c.Rules, rule)
		} else if a.Action != policy.Allow {
			c.Rules = append(c.Rules, policy.Rule{
				From: collect.Map(rule.From, visible), To: collect.Map(rule.To, visible), When: visible(rule.When),
			})
		}
	}
	return &c
}
