package console

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/checkup"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

type rotations struct {
	Current *rotation // nil if none is in progress
	Past    []*rotation
	Former  []*chanceryv1.FormerUse
	Undo    *chanceryv1.RotationStatus_Undo // nil if no old root is kept
	// Consumers is nil on the overview.
	Consumers *assurance
}

type rotation struct {
	*chanceryv1.Rotation
	// Laggards are the first of the consumers that the gate "consumers" waits for, and MoreLaggards counts the rest.
	Laggards     []*inspectionv1.Laggard
	MoreLaggards int
}

// phase is a step of a rotation. State is done, current or pending.
type phase struct{ Name, State, Purpose string }

var phasePurposes = map[string]string{
	"prepare":    "Create the new keys and certificates",
	"distribute": "Wait until consumers trust them",
	"issue":      "Issue in both trust domains",
	"activate":   "Sign with the new issuer",
	"reissue":    "Replace the old certificates",
	"retire":     "Remove the old root",
}

func loadRotation(ctx context.Context, f *fleet, _ url.Values) (any, error) {
	all, err := askRotation(ctx, f)
	if err == nil {
		all.Consumers = askAssurance(ctx, f)
	}
	return all, err
}

func askRotation(ctx context.Context, f *fleet) (*rotations, error) {
	resp, err := f.admin().GetRotation(ctx, new(chanceryv1.GetRotationRequest))
	if err != nil {
		return nil, f.explain(err)
	}
	all := &rotations{Former: resp.GetFormer(), Undo: resp.GetUndo()}
	if r := resp.GetRotation(); r != nil {
		all.Current = &rotation{Rotation: r}
		all.Current.askLaggards(ctx, f)
	}
	for _, r := range resp.GetPast() {
		all.Past = append(all.Past, &rotation{Rotation: r})
	}
	return all, nil
}

// askLaggards lists the consumers that hold the rotation up, pods first and each pod once.
func (r *rotation) askLaggards(ctx context.Context, f *fleet) {
	gate := slices.IndexFunc(r.Gates, func(g *chanceryv1.Gate) bool { return g.Name == "consumers" && !g.Passed })
	if gate < 0 {
		return
	}
	answers, err := gather(f, func(c *adminclient.Conn) (*inspectionv1.ListLaggingResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListLagging(ctx, new(inspectionv1.ListLaggingRequest))
	})
	if err != nil {
		f.addGap("The consumers that the rotation waits for could not be listed: " + err.Error())
	}
	var all []*inspectionv1.Laggard
	connected := map[uint64]bool{}
	sidecars := sync.OnceValue(func() map[string]string { return askSidecars(ctx, f) })
	for _, a := range answers {
		r.MoreLaggards += int(a.GetOmitted())
		for _, l := range a.GetLaggards() {
			if id, _, _ := strings.Cut(l.Name, " at "); l.Pod+l.Machine+l.Node == "" && l.Connected {
				l.Pod = sidecars()[strings.TrimPrefix(id, "agent ")]
			}
			all = append(all, l)
			connected[l.Consumer] = connected[l.Consumer] || l.Connected
		}
	}
	allAnswered := len(answers) == len(f.Replicas) && len(f.Unasked) == 0
	r.Gates[gate].Waiting = unexplained(r.Gates[gate].Waiting, all, allAnswered || r.MoreLaggards > 0)
	rows := map[string]*inspectionv1.Laggard{}
	for _, l := range all {
		key := "0" + l.Pod
		if l.Pod == "" {
			key = fmt.Sprintf("1%s %x %s", l.Machine, l.Consumer, l.Process)
		}
		if l.Connected == connected[l.Consumer] && !rows[key].GetConnected() {
			rows[key] = l
		}
	}
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		r.Laggards = append(r.Laggards, rows[key])
	}
	r.limitLaggards(pageSize)
}

// unexplained returns the sentences of the gate "consumers" that the table of laggards does not repeat. With
// replace, the table stands for all consumers that need no action, because the sentences are older and only a sample.
func unexplained(sentences []string, laggards []*inspectionv1.Laggard, replace bool) []string {
	if len(laggards) == 0 {
		return sentences
	}
	return slices.DeleteFunc(sentences, func(s string) bool {
		if strings.HasPrefix(s, "replica ") {
			return false
		}
		if strings.Contains(s, board.NeedsAction) {
			same := func(l *inspectionv1.Laggard) bool { return s == l.Name+": "+l.Why }
			return len(laggards) <= overviewLaggards && slices.ContainsFunc(laggards, same) // a longer table may be cut
		}
		return replace || strings.HasPrefix(s, "and ") || slices.ContainsFunc(laggards, func(l *inspectionv1.Laggard) bool {
			return strings.HasPrefix(s, l.Name+": ") || strings.HasPrefix(s, fmt.Sprintf("consumer %016x", l.Consumer))
		})
	})
}

// askSidecars returns the pod of each identity that only one pod has. An older server that does not watch pods names a
// lagging sidecar only by its identity. It also ignores the query, to which others answer with no rows.
func askSidecars(ctx context.Context, f *fleet) map[string]string {
	sources, _ := gather(f, func(c *adminclient.Conn) (*identitySource, error) {
		s := &identitySource{conn: c}
		return s, s.ask(ctx, new(inspectionv1.IdentityQuery))
	})
	pods := map[string]string{}
	for _, s := range sources {
		for _, x := range s.whole.GetIdentities() {
			if other, seen := pods[x.SpiffeId]; seen && other != x.Pod {
				x.Pod = ""
			}
			pods[x.SpiffeId] = x.Pod
		}
	}
	return pods
}

func (r *rotation) limitLaggards(n int) {
	if len(r.Laggards) > n {
		r.Laggards, r.MoreLaggards = r.Laggards[:n], r.MoreLaggards+len(r.Laggards)-n
	}
}

// Name describes the rotation as the findings do.
func (r *rotation) Name() string {
	x := checkup.Rotation{ID: r.Id, Kind: r.Kind, FromDomain: r.FromDomain, ToDomain: r.ToDomain, Back: r.Back}
	return x.Name()
}

// Phases returns the steps, with the position of the rotation.
func (r *rotation) Phases() (all []phase) {
	names := adminstatus.Phases(r.Kind, r.ToDomain != "" || r.Partial)
	if !slices.Contains(names, r.Phase) { // of a newer server
		names = []string{r.Phase}
	}
	state := "done"
	for _, name := range names {
		switch {
		case name == r.Phase:
			all = append(all, phase{name, "current", phasePurposes[name]})
			state = "pending"
		case r.Back && (name == "prepare" || name == "distribute" || name == "issue"): // a rollback skips these
		default:
			all = append(all, phase{name, state, phasePurposes[name]})
		}
	}
	return all
}
