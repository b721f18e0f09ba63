package ecds

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/policy"
)

// A report lacks headers, among other things, so the agent cannot decide every open request again. But the proxy has
// checked each request against the policies of the time when it began. A request can only have become forbidden by a
// DENY rule that was added since, or by the loss of an ALLOW rule. If such a rule may match, the request is closed, and
// the proxy decides its successor. A token that has become required counts as a DENY rule for requests without it.

// maxRemovedBytes bounds the removed ALLOW rules that a workload remembers. Beyond it, the oldest are replaced by one
// that matches everything.
const maxRemovedBytes = 256 << 10

// history holds the changes that may have forbidden a connection. It is immutable.
type history struct {
	allows  []change // the current ALLOW rules
	added   []change // the current DENY rules that test something a report may lack; newest first
	removed []change // former ALLOW rules; newest first
	// limited has, for the target of each ALLOW policy, a rule that matches everything. A target without ALLOW policies
	// allows everything, so its first one counts as the removal of such a rule.
	limited []change
}

// change is a rule, and the update that added or removed it.
type change struct {
	policy.Rule
	ref    policy.Ref
	index  int // in its policy; -1 stands for "anything was allowed"
	refs   []policy.TargetRef
	key    [sha256.Size]byte // the same for rules that differ only in their policy's name or their position
	size   int
	update *update // nil if the rule was in the first set
	// onlyHTTP is set for a required token, which does not apply to TCP connections.
	onlyHTTP bool
}

// update is the arrival of a policy set.
type update struct {
	number  uint64
	arrived time.Time
	taken   atomic.Pointer[time.Time] // when all proxies had acknowledged it; nil until then
}

// missedBy reports whether a connection began before the change was in effect. A rule of the first set always was.
// Until all proxies have acknowledged an update, its arrival counts, so that a proxy that does not answer cannot have
// new connections closed without end.
func (c *change) missedBy(began time.Time) bool {
	if c.update == nil {
		return false
	}
	if taken := c.update.taken.Load(); taken != nil {
		return began.Before(*taken)
	}
	return began.Before(c.update.arrived)
}

// changeOf returns the change for one rule of a policy, without an update.
func changeOf(a *policy.Authorization, index int, r policy.Rule) change {
	c := change{Rule: r, ref: a.Ref, index: index, refs: a.Target.Refs}
	namespace := ""
	if len(c.refs) > 0 {
		namespace = a.Ref.Namespace
	}
	bare := mapClauses(r, func(clause policy.Clause) policy.Clause {
		clause = slices.Clone(clause)
		for i := range clause {
			clause[i].At = ""
		}
		return clause
	})
	data, _ := json.Marshal([]any{namespace, c.refs, bare}) // these types always encode
	c.key = sha256.Sum256(data)
	c.size = len(data)
	return c
}

// historyOf returns the history of a workload's first set.
func historyOf(set *policy.Set) history {
	var h history
	mayHide := unknowns{serverName: true, path: true, token: true}.hides
	for _, a := range set.Authorizations {
		if a.DryRun || a.Broken != "" {
			continue
		}
		if a.Action == policy.Allow {
			h.limited = append(h.limited, changeOf(a, -1, policy.Rule{}))
		}
		for i, r := range a.Rules {
			if a.Action == policy.Allow {
				h.allows = append(h.allows, changeOf(a, i, r))
			} else if a.Action == policy.Deny && slices.ContainsFunc(r.AllMatches(), mayHide) {
				h.added = append(h.added, changeOf(a, i, r))
			}
		}
	}
	for _, r := range set.Requests {
		for i, rule := range r.Rules {
			if rule.Required {
				h.added = append(h.added, requirementOf(r, i))
			}
		}
	}
	return h
}

// requirementOf returns the change for a JWT rule that requires its token.
func requirementOf(r *policy.RequestAuthentication, index int) change {
	issuer := policy.Value{Type: policy.Exact, Text: r.Rules[index].Issuer}
	if issuer.Text == "" {
		issuer.Type = policy.Present
	}
	lacks := policy.Match{Field: policy.FieldClaim, Key: []string{"iss"}, Not: []policy.Value{issuer}}
	c := changeOf(&policy.Authorization{Ref: r.Ref, Target: r.Target}, index, policy.Rule{When: policy.Clause{lacks}})
	c.onlyHTTP = true
	c.key = sha256.Sum256(c.key[:]) // a DENY rule with the same match denies more, so it is another change
	return c
}

func byKey(all []change) map[[sha256.Size]byte]*change {
	out := make(map[[sha256.Size]byte]*change, len(all))
	for i := range all {
		out[all[i].key] = &all[i]
	}
	return out
}

// after completes the result of historyOf with the changes that an update made to the previous set.
func (h history) after(before history, u *update) history {
	had := byKey(before.added)
	for i := range h.added {
		h.added[i].update = u
		if old := had[h.added[i].key]; old != nil {
			h.added[i].update = old.update
		}
	}
	slices.SortStableFunc(h.added, func(a, b change) int { return cmp.Compare(b.number(), a.number()) })

	// lost has the ALLOW rules that the update may have removed. The loop below skips those that still exist.
	lost := slices.Clone(before.allows)
	limited := byKey(before.limited)
	// An earlier ALLOW policy without targetRefs had already limited every target.
	if limited[everything.key] == nil {
		for _, c := range h.limited {
			if limited[c.key] == nil {
				lost = append(lost, c)
			}
		}
	}
	for i := range lost {
		lost[i].update = u
	}
	seen := byKey(h.allows)
	size := 0
	for _, c := range slices.Concat(lost, before.removed) {
		if seen[c.key] != nil {
			continue
		}
		size += c.size
		if size > maxRemovedBytes {
			rest := everything
			rest.update = c.update
			h.removed = append(h.removed, rest)
			break
		}
		seen[c.key] = &c
		h.removed = append(h.removed, c)
	}
	return h
}

// everything stands for any ALLOW rule, and for the absence of ALLOW policies.
var everything = changeOf(new(policy.Authorization), -1, policy.Rule{})

// number returns the number of the change's update, or 0 for a rule of the first set.
func (c *change) number() uint64 {
	if c.update == nil {
		return 0
	}
	return c.update.number
}

// taken records that all proxies have acknowledged the sets up to a number.
func (h *history) taken(number uint64, now time.Time) {
	for _, list := range [][]change{h.added, h.removed} {
		for i := range list {
			if u := list[i].update; u != nil && u.number <= number {
				u.taken.CompareAndSwap(nil, &now)
			}
		}
	}
}

// mayForbid returns why the policies may have stopped allowing a connection that its report cannot decide, or "".
func (p *policies) mayForbid(o *open) string {
	v := variant{unknowns: o.unknown, http: o.Request != nil}
	if c := p.missed(o, v.with(addedDenies), p.history.added); c != nil {
		return fmt.Sprintf("%srule %d of %s is newer and may deny it", undecided, c.index, c.ref)
	}
	c := p.missed(o, v.with(removedAllows), p.history.removed)
	switch {
	case c == nil || p.decide(v.with(certainAllows), o.Query).Outcome != policy.Denied:
		return ""
	case c.index < 0:
		return undecided + "the ALLOW policies are newer and may not allow it"
	}
	return fmt.Sprintf("%srule %d of %s, which may have allowed it, was changed or removed", undecided, c.index, c.ref)
}

// missed returns the newest change whose rule may match a connection, if the connection began before that change was in
// effect. Otherwise it returns nil. v must be the variant of these changes.
func (p *policies) missed(o *open, v variant, changes []change) *change {
	if len(changes) == 0 || !changes[0].missedBy(o.began) {
		return nil
	}
	d := p.decide(v, o.Query)
	if d.Why == whyUnevaluated {
		return &changes[0]
	} else if d.Policy == nil || d.Rule < 0 {
		return nil
	}
	// ofChanges names each policy by the index of its first change.
	if i, err := strconv.Atoi(d.Policy.Name); err == nil && changes[i+d.Rule].missedBy(o.began) {
		return &changes[i+d.Rule]
	}
	return nil
}

// ofChanges returns a set with one rule for each change. In those rules, each test of an unknown attribute succeeds. A
// policy is named by the position of its first change.
func (v variant) ofChanges(source *policy.Set, changes []change, action policy.Action) *policy.Set {
	set := emptyLike(source)
	var last *policy.Authorization
	for i, c := range changes {
		if last == nil || last.Ref.Namespace != c.ref.Namespace || !slices.Equal(last.Target.Refs, c.refs) {
			last = &policy.Authorization{
				Ref:    policy.Ref{Namespace: c.ref.Namespace, Name: strconv.Itoa(i)},
				Target: policy.Target{Refs: c.refs}, Action: action,
			}
			set.Authorizations = append(set.Authorizations, last)
		}
		rule := v.rule(c.Rule, true)
		if c.onlyHTTP && !v.http {
			rule = policy.Rule{When: policy.Clause{never}}
		}
		last.Rules = append(last.Rules, rule)
	}
	return set
}

// ofCertainAllows returns the ALLOW policies, in which each test of an unknown attribute fails.
func (v variant) ofCertainAllows(source *policy.Set) *policy.Set {
	set := emptyLike(source)
	for _, a := range source.Authorizations {
		if a.Action == policy.Allow {
			set.Authorizations = append(set.Authorizations, v.authorization(a, false))
		}
	}
	return set
}
