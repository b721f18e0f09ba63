package watch

import (
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// partiallyInvalid is the Gateway API's condition for a route whose last valid version is in effect.
const partiallyInvalid = "PartiallyInvalid"

// Parent is the outcome of one of a route's references to a parent.
type Parent struct {
	Index int // in spec.parentRefs
	// Unmatched is why the reference matches no parent, or empty.
	Unmatched string
}

// parentStatus is an entry of a route's status.parents.
type parentStatus struct {
	ParentRef  json.RawMessage `json:"parentRef"`
	Controller string          `json:"controllerName"`
	Conditions []condition     `json:"conditions"`
}

// ownParent decodes an entry of status.parents, and reports whether Chancery owns it. The parent's kind is compared
// too, because Linkerd's policy controller uses the same controller name for other kinds of parents.
func (k *Kind) ownParent(raw json.RawMessage) (p parentStatus, ours bool) {
	var ref struct{ Kind string }
	ours = json.Unmarshal(raw, &p) == nil && p.Controller == k.Controller &&
		json.Unmarshal(p.ParentRef, &ref) == nil && strings.EqualFold(ref.Kind, k.ParentKind)
	return p, ours
}

// acceptance returns the part of a route's status that decides where it attaches. The rest changes often, and must not
// look like a change of the route.
func (k *Kind) acceptance(s status) (all []parentStatus) {
	for _, raw := range s.Parents {
		p, ours := k.ownParent(raw)
		if c, found := findCondition(p.Conditions, Accepted); ours && found {
			p.Conditions = []condition{{Type: Accepted, Status: c.Status}}
			all = append(all, p)
		}
	}
	return all
}

func findCondition(all []condition, name string) (condition, bool) {
	if i := slices.IndexFunc(all, func(c condition) bool { return c.Type == name }); i >= 0 {
		return all[i], true
	}
	return condition{}, false
}

// routeStatus returns a route's status with Chancery's entries updated, and the kind of change.
func (k *Kind) routeStatus(e *entry, o Outcome, now time.Time) (next status, c change) {
	next.Parents = []json.RawMessage{} // the field is required
	var ours []parentStatus
	for _, raw := range e.status.Parents {
		if p, ok := k.ownParent(raw); ok {
			ours = append(ours, p)
		} else {
			next.Parents = append(next.Parents, raw)
		}
	}
	for _, parent := range o.Parents {
		if parent.Index >= len(e.parents) {
			return e.status, same // the outcome is of a newer version, which the next call writes
		}
		p := parentStatus{ParentRef: e.parents[parent.Index], Controller: k.Controller}
		var previous []condition
		sameParent := func(x parentStatus) bool { return sameJSON(x.ParentRef, p.ParentRef) }
		if i := slices.IndexFunc(ours, sameParent); i >= 0 {
			previous = ours[i].Conditions
			ours = slices.Delete(ours, i, i+1)
		}
		p.Conditions = parentConditions(o, parent, previous)
		c = max(c, stamp(p.Conditions, previous, e.generation, now))
		if before, _ := findCondition(previous, Accepted); before.Status != p.Conditions[0].Status {
			c = attachment
		}
		if raw, err := json.Marshal(p); err == nil {
			next.Parents = append(next.Parents, raw)
		}
	}
	if len(ours) > 0 { // entries remain for parents that the route no longer has
		c = max(c, more)
	}
	return next, c
}

// parentConditions returns a route's conditions for one parent, Accepted first. previous has the conditions that the
// status shows now.
func parentConditions(o Outcome, parent Parent, previous []condition) []condition {
	all := conditions(o)
	before, _ := findCondition(previous, Accepted)
	switch {
	case o.LastGood && before.Status == "True":
		// As the Gateway API specifies. Otherwise the route would detach when it is fixed, until it is accepted again.
		all[0] = before
		all = append(all, condition{
			Type: partiallyInvalid, Status: "True", Reason: "UnsupportedValue",
			Message: listing("Fall Back: the last valid version remains in effect: ", o.Errors),
		})
	case !o.Accepted: // the conditions already say why the route is invalid
	case parent.Unmatched != "":
		return []condition{
			{Type: Accepted, Status: "False", Reason: "NoMatchingParent", Message: clip(parent.Unmatched, maxMessage)},
		}
	default:
		all[0].Reason = "Accepted"
		all[0].Message = strings.TrimSuffix(listing("accepted; ", o.Warnings), "; ")
	}
	return all
}
