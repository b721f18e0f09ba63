package watch

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// The condition types that Chancery writes. Other conditions on the object are left alone.
const (
	Accepted   = "Accepted"   // it is valid
	Attached   = "Attached"   // it selects some workload
	Programmed = "Programmed" // the proxies of those workloads enforce it
	// ResolvedRefs is true if the objects that it refers to exist and are valid. Istio's kinds do not have it.
	ResolvedRefs = "ResolvedRefs"
)

const (
	maxMessage = 1024
	// codePrefix marks Chancery's validation messages. Their schema has no field for text, so the details are in the
	// conditions.
	codePrefix = "CHANCERY-"
)

// Outcome is an object's status, with its rollout to agents.
type Outcome struct {
	policy.Status
	// Acknowledged is how many agents applied the object, and Agents how many need it.
	Acknowledged, Agents int
	// Rejections are a few of the errors from proxies and agents that rejected it.
	Rejections []string
	// Enforced counts the workloads whose proxies are known to have it, and Unenforced those that it should protect and
	// does not. Proxies describes all of them.
	Enforced, Unenforced int
	Proxies              string
	// NoFallback is that of the policy.Object.
	NoFallback bool
	// Parents are a route's references to parents that get a status.
	Parents []Parent
}

// status holds the status fields that Chancery writes. Others are not in the patch, and so are preserved.
type status struct {
	Conditions []json.RawMessage `json:"conditions,omitempty"`
	Messages   []json.RawMessage `json:"validationMessages,omitempty"`
	Parents    []json.RawMessage `json:"parents,omitempty"`
}

// condition is an entry of status.conditions, with the fields that Chancery writes.
type condition struct {
	Type               string `json:"type"`
	Status             string `json:"status"`
	Reason             string `json:"reason,omitempty"`
	Message            string `json:"message,omitempty"`
	LastTransitionTime string `json:"lastTransitionTime,omitempty"`
	ObservedGeneration int64  `json:"observedGeneration,omitempty"`
}

// message is an entry of Istio's status.validationMessages.
type message struct {
	Type struct {
		Name string `json:"name"`
		Code string `json:"code"`
	} `json:"type"`
	Level string `json:"level"`
}

// change classifies how a new status differs from the present one. Greater values are written first.
type change int

const (
	same       change = iota // nothing differs
	counts                   // only the message of Attached or Programmed differs, which counts workloads
	more                     // any other difference
	attachment               // a parent starts or stops accepting a route
)

// with returns the status with Chancery's part updated, and the kind of change. Other entries keep their order and come
// first.
func (s status) with(o Outcome, generation int64, now time.Time) (next status, c change) {
	want := conditions(o)
	var ours []condition
	for _, raw := range s.Conditions {
		var k condition
		err := json.Unmarshal(raw, &k)
		if _, wanted := findCondition(want, k.Type); err == nil && wanted {
			ours = append(ours, k)
		} else {
			next.Conditions = append(next.Conditions, raw)
		}
	}
	c = stamp(want, ours, generation, now)
	for _, k := range want {
		if raw, err := json.Marshal(k); err == nil {
			next.Conditions = append(next.Conditions, raw)
		}
	}
	if o.Ref.Group != "" { // only Istio's kinds have validation messages
		return next, c
	}
	next.Messages = messages(s.Messages, o)
	if !slices.EqualFunc(next.Messages, s.Messages, sameJSON) {
		c = more
	}
	return next, c
}

// stamp sets the generation and transition time of the conditions in next, and returns how they differ from the
// previous ones. A condition keeps its transition time as long as its Status stays the same.
func stamp(next, previous []condition, generation int64, now time.Time) (c change) {
	if len(next) != len(previous) {
		c = more
	}
	for i := range next {
		want := &next[i]
		old, found := findCondition(previous, want.Type)
		want.ObservedGeneration = cmp.Or(want.ObservedGeneration, generation)
		want.LastTransitionTime = text.Time(now)
		if found && old.Status == want.Status {
			want.LastTransitionTime = old.LastTransitionTime
		}
		sameVerdict := old.Status == want.Status && old.Reason == want.Reason && old.ObservedGeneration == generation
		switch {
		case *want == old: // this condition is unchanged
		case sameVerdict && (want.Type == Attached || want.Type == Programmed):
			c = max(c, counts)
		default:
			c = more
		}
	}
	return c
}

// sameJSON reports whether two JSON texts have the same value, regardless of spacing and the order of keys.
func sameJSON(a, b json.RawMessage) bool {
	if bytes.Equal(a, b) {
		return true
	}
	var x, y any
	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && fmt.Sprint(x) == fmt.Sprint(y)
}

// conditions returns the conditions that describe an outcome, Accepted first.
func conditions(o Outcome) []condition {
	attached := condition{Type: Attached, Status: "True", Reason: "Attached",
		Message: "selects " + text.Count(o.Attached, "workload")}
	if len(o.Examples) > 0 {
		attached.Message += ", such as " + strings.Join(o.Examples, ", ")
	}
	if o.Attached == 0 {
		attached.Status = "False"
		attached.Reason = "NoWorkload"
		attached.Message = "its selector or targetRefs match no known workload"
	}
	if o.Ref.Group == "" { // one of Istio's kinds
		return []condition{accepted(o), attached, programmed(o)}
	}
	if o.Attached == 0 {
		attached.Message = "it selects no port of a known workload"
	}
	return []condition{accepted(o), resolved(o), attached, programmed(o)}
}

// accepted returns the Accepted condition. For an invalid object, its message says what is in effect instead.
func accepted(o Outcome) condition {
	invalid := func(reason, effect string) condition {
		return condition{Type: Accepted, Status: "False", Reason: reason, Message: listing(effect, o.Errors)}
	}
	switch {
	case !o.Accepted && o.LastGood:
		return invalid("LastGoodCounts", "invalid; the last valid version remains in effect: ")
	case !o.Accepted && o.NoFallback:
		return invalid("Invalid", "invalid, so it grants nothing until it is fixed: ")
	case o.Ignored:
		return invalid("Invalid", "invalid, so it is ignored until it is fixed: ")
	case !o.Accepted:
		return invalid("Invalid",
			"invalid, with no earlier valid version: all traffic to its target is denied until it is fixed: ")
	case len(o.Warnings) > 0:
		return condition{Type: Accepted, Status: "True", Reason: "ValidWithWarnings", Message: listing("", o.Warnings)}
	}
	return condition{Type: Accepted, Status: "True", Reason: "Valid"}
}

// programmed returns the Programmed condition. Its message always ends with o.Proxies.
func programmed(o Outcome) condition {
	applied := fmt.Sprintf("applied by %d of %s", o.Acknowledged, text.Count(o.Agents, "connected workload"))
	c := condition{Type: Programmed, Status: "True", Reason: "Programmed", Message: applied}
	switch {
	case len(o.Rejections) > 0:
		c.Status = "False"
		c.Reason = "Rejected"
		c.Message = applied + "; rejected: " + strings.Join(o.Rejections, "; ")
	case o.Unenforced > 0:
		c.Status = "False"
		c.Reason = "NotEnforced"
		c.Message = ""
	case o.Agents == 0 && o.Enforced > 0: // no agent needs the object, but proxies are known to have it
		c.Message = ""
	case o.Agents == 0:
		c.Status = "Unknown"
		c.Reason = "NoAgent"
		c.Message = "the leader cannot confirm that a proxy has it"
	case o.Acknowledged < o.Agents:
		c.Status = "False"
		c.Reason = "Pending"
		c.Message = applied + " so far"
	}
	c.Message = clip(strings.Trim(c.Message+"; "+o.Proxies, "; "), maxMessage)
	return c
}

// resolved returns the ResolvedRefs condition.
func resolved(o Outcome) condition {
	switch {
	case len(o.Unresolved) > 0:
		return condition{Type: ResolvedRefs, Status: "False", Reason: "Unresolved", Message: listing("", o.Unresolved)}
	case !o.Accepted && !o.LastGood:
		return condition{Type: ResolvedRefs, Status: "Unknown", Reason: "Invalid", Message: "the object is invalid"}
	}
	return condition{Type: ResolvedRefs, Status: "True", Reason: ResolvedRefs, Message: "all references are resolved"}
}

// listing returns a condition's message that lists problems.
func listing(intro string, problems []policy.Problem) string {
	return clip(intro+strings.Join(collect.Map(problems, policy.Problem.String), "; "), maxMessage)
}

// clip limits a message to some bytes, including the ellipsis.
func clip(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return text.Shorten(s, limit-len("..."))
}

// messages returns an object's validation messages with Chancery's replaced: one if the outcome has errors, and one if
// it has warnings. The messages of other writers stay.
func messages(previous []json.RawMessage, o Outcome) (all []json.RawMessage) {
	for _, raw := range previous {
		var m message
		if json.Unmarshal(raw, &m) != nil || !strings.HasPrefix(m.Type.Code, codePrefix) {
			all = append(all, raw)
		}
	}
	add := func(name, code, level string) {
		m := message{Level: level}
		m.Type.Name = name
		m.Type.Code = codePrefix + code
		if raw, err := json.Marshal(m); err == nil {
			all = append(all, raw)
		}
	}
	if len(o.Errors) > 0 {
		add("PolicyInvalid", "1", "ERROR")
	}
	if len(o.Warnings) > 0 {
		add("PolicyWarning", "2", "WARNING")
	}
	return all
}
