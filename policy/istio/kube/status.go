package kube

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// The condition types that Chancery writes. Other conditions on the object are left alone.
const (
	Accepted   = "Accepted"   // it is valid
	Attached   = "Attached"   // it applies to some workload
	Programmed = "Programmed" // agents and their proxies applied it
)

const (
	defaultRate = 10
	// countsEvery limits how often a status is written when only its counts changed, since pods come and go constantly.
	countsEvery = time.Minute
	maxMessage  = 1024
	// codePrefix marks Chancery's validation messages. Their schema has no text, so that goes in the conditions.
	codePrefix = "CHANCERY-"
)

// Outcome is an object's status, with its rollout to agents.
type Outcome struct {
	policy.Status
	// Took is how many agents applied the object, and Of how many need it.
	Took, Of int
	// Rejections are a few of the errors from proxies and agents that rejected it.
	Rejections []string
}

// status holds the status fields that Chancery writes. Others are not in the patch, and so are preserved.
type status struct {
	Conditions []json.RawMessage `json:"conditions,omitempty"`
	Messages   []json.RawMessage `json:"validationMessages,omitempty"`
}

// condition is one of ours.
type condition struct {
	Type               string `json:"type"`
	Status             string `json:"status"`
	Reason             string `json:"reason,omitempty"`
	Message            string `json:"message,omitempty"`
	LastTransitionTime string `json:"lastTransitionTime,omitempty"`
	ObservedGeneration int64  `json:"observedGeneration,omitempty"`
}

// message is one of ours among the validation messages.
type message struct {
	Type struct {
		Name string `json:"name"`
		Code string `json:"code"`
	} `json:"type"`
	Level string `json:"level"`
}

type limiter = rate.Limiter

func newLimiter(perSecond int) *limiter {
	if perSecond <= 0 {
		perSecond = defaultRate
	}
	return rate.NewLimiter(rate.Limit(perSecond), perSecond)
}

// Write updates the outdated statuses of this cluster's objects, within the rate limit. Only the leader calls it,
// periodically. It calls outcomes after recording each object's version, so that no status is written to a version that
// it does not describe. Outcomes from other sources are skipped. It tries every object and returns the first error.
func (r *Reader) Write(ctx context.Context, outcomes func() []Outcome) error {
	noted := map[policy.Ref]entry{}
	clients := map[string]*rest.RESTClient{}
	for _, f := range r.feeds {
		f.mu.Lock()
		clients[f.kind] = f.client
		for ref, e := range f.known {
			noted[ref] = *e
		}
		f.mu.Unlock()
	}
	var first error
	for _, o := range outcomes() {
		e, ok := noted[o.Ref]
		if !ok || e.fits != nil && reflect.DeepEqual(*e.fits, o) {
			continue
		}
		next, change := e.status.with(o, e.generation, time.Now())
		if change == same {
			r.mark(o.Ref, &e, func(now *entry) {
				if now.resource == e.resource {
					now.fits = &o
				}
			})
		}
		if change == same || change == counts && time.Since(e.written) < countsEvery {
			continue
		}
		if err := r.limit.Wait(ctx); err != nil {
			return err
		}
		if err := r.patch(ctx, clients[o.Ref.Kind], o.Ref, &e, next); err != nil && first == nil {
			first = fmt.Errorf("writing the status of %s: %w", o.Ref, err)
		}
	}
	return first
}

// patch writes one status, if the object is still as it was noted.
func (r *Reader) patch(ctx context.Context, client *rest.RESTClient, ref policy.Ref, e *entry, next status) error {
	body, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": e.resource, "uid": e.uid},
		"status":   map[string]any{"conditions": next.Conditions, "validationMessages": next.Messages},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err = client.Patch(types.MergePatchType).Namespace(ref.Namespace).Resource(resources[ref.Kind]).Name(ref.Name).SubResource("status").Body(body).Do(ctx).Error()
	switch {
	case apierrors.IsConflict(err), apierrors.IsNotFound(err):
		return nil // it changed meanwhile, or is gone; the watch tells, and the next call writes
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w; the server's service account needs patch on %s/status (see deploy/kubernetes/policy)",
			err, resources[ref.Kind])
	case err != nil:
		return err
	}
	r.mark(ref, e, func(now *entry) { now.written = time.Now() })
	return nil
}

// mark updates an object's entry if it still has the same UID, in any version.
func (r *Reader) mark(ref policy.Ref, e *entry, note func(now *entry)) {
	for _, f := range r.feeds {
		f.mu.Lock()
		if now := f.known[ref]; now != nil && now.uid == e.uid {
			note(now)
		}
		f.mu.Unlock()
	}
}

// What changes of a status.
type change int

const (
	same change = iota
	counts
	more
)

// with returns the status with Chancery's part updated, and the kind of change. Other entries keep their order and come
// first.
func (s status) with(o Outcome, generation int64, now time.Time) (next status, c change) {
	ours := map[string]condition{}
	for _, raw := range s.Conditions {
		var k condition
		if json.Unmarshal(raw, &k) == nil && (k.Type == Accepted || k.Type == Attached || k.Type == Programmed) {
			ours[k.Type] = k
			continue
		}
		next.Conditions = append(next.Conditions, raw)
	}
	for _, want := range conditions(o) {
		want.ObservedGeneration = generation
		was, there := ours[want.Type]
		want.LastTransitionTime = text.Time(now)
		if there && was.Status == want.Status {
			want.LastTransitionTime = was.LastTransitionTime
		}
		switch {
		case want == was:
		case there && was.Status == want.Status && was.Reason == want.Reason && was.ObservedGeneration == generation && want.Type != Accepted:
			c = max(c, counts)
		default:
			c = more
		}
		raw, err := json.Marshal(want)
		if err == nil {
			next.Conditions = append(next.Conditions, raw)
		}
	}
	next.Messages = messages(s.Messages, o)
	if !slices.EqualFunc(next.Messages, s.Messages, sameJSON) {
		c = more
	}
	return next, c
}

func sameJSON(a, b json.RawMessage) bool {
	var x, y any
	return bytes.Equal(a, b) || json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && fmt.Sprint(x) == fmt.Sprint(y)
}

func conditions(o Outcome) []condition {
	accepted := condition{Type: Accepted, Status: "True", Reason: "Valid", Message: words("", o.Warnings)}
	switch {
	case !o.Accepted && o.LastGood:
		accepted.Status, accepted.Reason, accepted.Message = "False", "LastGoodCounts", words(
			"invalid; the last valid version remains in effect: ", o.Errors)
	case !o.Accepted:
		accepted.Status, accepted.Reason, accepted.Message = "False", "Invalid", words(
			"invalid, with no earlier valid version: all traffic to its target is denied until it is fixed: ", o.Errors)
	case len(o.Warnings) > 0:
		accepted.Reason = "ValidWithWarnings"
	}
	attached := condition{Type: Attached, Status: "True", Reason: "Attached", Message: fmt.Sprintf(
		"applies to %d workloads", o.Attached)}
	if len(o.Examples) > 0 {
		attached.Message += ", such as " + strings.Join(o.Examples, ", ")
	}
	if o.Attached == 0 {
		attached.Status, attached.Reason, attached.Message = "False", "NoWorkload",
			"its selector or targetRefs match no known workload"
	}
	programmed := condition{Type: Programmed, Status: "True", Reason: "Programmed", Message: fmt.Sprintf(
		"applied by %d of %d agents", o.Took, o.Of)}
	switch {
	case len(o.Rejections) > 0:
		programmed.Status, programmed.Reason, programmed.Message = "False", "Rejected", clip(fmt.Sprintf(
			"applied by %d of %d agents; rejected: %s", o.Took, o.Of, strings.Join(o.Rejections, "; ")))
	case o.Of == 0:
		programmed.Status, programmed.Reason, programmed.Message = "Unknown", "NoAgent",
			"no agent has a workload that it applies to"
	case o.Took < o.Of:
		programmed.Status, programmed.Reason, programmed.Message = "False", "Pending", fmt.Sprintf(
			"applied by %d of %d agents so far", o.Took, o.Of)
	}
	return []condition{accepted, attached, programmed}
}

func words(head string, problems []policy.Problem) string {
	var all []string
	for _, p := range problems {
		all = append(all, p.String())
	}
	return clip(head + strings.Join(all, "; "))
}

// clip limits a condition message to maxMessage bytes, including the ellipsis.
func clip(s string) string {
	if len(s) <= maxMessage {
		return s
	}
	return text.Shorten(s, maxMessage-len("..."))
}

// messages returns validation messages with ours among them: one for errors, and one for warnings, if there are any.
func messages(was []json.RawMessage, o Outcome) (all []json.RawMessage) {
	for _, raw := range was {
		var m message
		if json.Unmarshal(raw, &m) != nil || !strings.HasPrefix(m.Type.Code, codePrefix) {
			all = append(all, raw)
		}
	}
	add := func(name, code, level string) {
		m := message{Level: level}
		m.Type.Name, m.Type.Code = name, codePrefix+code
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
