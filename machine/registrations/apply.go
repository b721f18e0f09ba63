package registrations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/idpath"
)

// maxProblems is how many refused entries an error describes.
const maxProblems = 20

// ApplyRegistrations makes the registrations those of a file, with all changes or none.
func (g *Registry) ApplyRegistrations(
	ctx context.Context, q *adminv1.ApplyRegistrationsRequest,
) (*adminv1.ApplyRegistrationsResponse, error) {
	const command = "registration apply"
	actor, err := g.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	wanted, refused := g.readEntries(ctx, q)
	if refused != nil {
		return nil, g.failed(actor, command, refused)
	}
	resp := new(adminv1.ApplyRegistrationsResponse)
	now := time.Now().UTC()
	resp.PrunedByPrefix = len(q.GetPrunePrefixes()) > 0
	// prune reports whether a registration is deleted if the file does not list it.
	prune := func(e entry) bool {
		covers := func(prefix string) bool { return prefix != "" && idpath.Under(prefix, e.Value.Path) }
		return (q.GetPrune() && !resp.PrunedByPrefix) || slices.ContainsFunc(q.GetPrunePrefixes(), covers)
	}
	changes, err := g.transact(ctx, actor, command, q.GetDryRun(), func(tx *rows.Tx) ([]change, error) {
		p := planApply(rows.Registrations.Find(tx), wanted, prune, now)
		resp.Unchanged = uint32(p.unchanged)
		resp.Unlisted = uint32(p.unlisted)
		return p.changes, nil
	})
	if err != nil {
		return nil, err
	}
	resp.Changes = g.describeChanges(changes)
	return resp, nil
}

// readEntries validates the entries of a request, and drops exact repetitions. The refusal has the reason of the first
// problem.
func (g *Registry) readEntries(
	ctx context.Context, q *adminv1.ApplyRegistrationsRequest,
) (wanted []entry, _ *access.Rejection) {
	if problem := errors.New(text.Shorten(q.GetFileError(), 4000)); q.GetUnsupported() {
		return nil, invalid(ReasonUnsupported, problem)
	} else if q.GetFileError() != "" {
		return nil, invalid(ReasonFile, problem)
	}
	type first struct{ id, source string }
	seen := map[string]first{} // by keyOf
	var problems []*access.Rejection
	for e, err := range adminv1.UnpackEntries(q.GetEntries()) {
		if err != nil {
			return nil, invalid(ReasonFile, err)
		}
		source := text.Shorten(e.GetSource(), 200)
		r, refused := g.validate(ctx, e.GetRegistration())
		if refused == nil {
			id := idOf(r)
			key := keyOf(r)
			if earlier, found := seen[key]; !found {
				seen[key] = first{id, source}
				wanted = append(wanted, entry{Name: id, Value: r})
			} else if earlier.id != id {
				refused = access.Reject(ReasonConflict, "it differs from %s only in its hint, names or lifetimes",
					earlier.source)
			}
		}
		if refused == nil {
			continue
		}
		if refused.Reason == csr.ReasonNamesUnavailable {
			return nil, refused
		}
		refused.Message = source + ": " + text.Shorten(refused.Message, 400)
		problems = append(problems, refused)
		if len(problems) > maxProblems {
			break
		}
	}
	if len(problems) == 0 {
		return wanted, nil
	}
	return nil, joinRefusals(problems)
}

// joinRefusals returns one refusal with a line for each of the first maxProblems, and the first one's reason.
func joinRefusals(all []*access.Rejection) *access.Rejection {
	lines := []string{all[0].Message}
	for _, r := range all[1:min(len(all), maxProblems)] {
		lines = append(lines, r.Error())
	}
	if len(all) > maxProblems {
		lines = append(lines, fmt.Sprintf("stopped after %d problems", maxProblems))
	}
	return &access.Rejection{Code: all[0].Code, Reason: all[0].Reason, Message: strings.Join(lines, "\n")}
}

// applyPlan is the difference between the registrations and a file.
type applyPlan struct {
	changes             []change
	unchanged, unlisted int // unlisted: not in the file, and not pruned
}

// planApply compares the existing registrations, oldest first, with the wanted ones. A wanted one takes the place of an
// existing one with the same SPIFFE ID, target and selectors, or else of a pruned one with the same SPIFFE ID and
// target. The others come last, in the order of the file.
func planApply(existing, wanted []entry, prune func(entry) bool, now time.Time) (p applyPlan) {
	byKey := make(map[string]entry, len(existing))
	listed := collect.Set(wanted, func(w entry) string { return keyOf(w.Value) })
	pruned := map[string][]entry{} // by grantOf
	var unlisted []entry
	for _, e := range existing {
		if key := keyOf(e.Value); listed[key] {
			byKey[key] = e
			continue
		}
		unlisted = append(unlisted, e)
		if prune(e) {
			pruned[grantOf(e.Value)] = append(pruned[grantOf(e.Value)], e)
		}
	}
	replaced := map[string]bool{}
	for i, w := range wanted {
		old, found := byKey[keyOf(w.Value)]
		if others := pruned[grantOf(w.Value)]; !found && len(others) > 0 {
			old = others[0]
			found = true
			pruned[grantOf(w.Value)] = others[1:]
		}
		switch {
		case !found:
			r := *w.Value
			r.Created = now.Add(time.Duration(i)) // a nanosecond apart, to keep the file's order
			p.changes = append(p.changes, change{after: entry{Name: w.Name, Value: &r}})
		case old.Name == w.Name: // an ID is a hash of the contents
			p.unchanged++
		default:
			p.changes = append(p.changes, replacing(old, w.Value))
			replaced[old.Name] = true
		}
	}
	for _, e := range unlisted {
		if !prune(e) {
			p.unlisted++
		} else if !replaced[e.Name] {
			p.changes = append(p.changes, change{before: e})
		}
	}
	return p
}
