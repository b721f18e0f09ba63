package console

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/forecast"
)

// rotations is the data of the page about rotations.
type rotations struct {
	Current *rotation // nil if none is in progress
	Past    []*rotation
	Former  []*chanceryv1.FormerUse
	Undo    *chanceryv1.RotationStatus_Undo // nil if no old root is kept
	// Consumers is nil on the overview.
	Consumers *assurance
}

// rotation is one rotation or migration, with what it waits for.
type rotation struct {
	*chanceryv1.Rotation
	// Laggards are the first of the consumers that the gate "consumers" waits for, and MoreLaggards counts the rest.
	Laggards     []forecast.Wait
	MoreLaggards int

	GateWaits map[string][]forecast.Wait // the other waits of the current phase, by gate
	Later     []forecast.Wait            // the longest waits of later phases
	Expected  string                     // how long it should still take; empty if that is unknown
	Time      time.Time                  // the server's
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

func loadRotation(ctx context.Context, visit *Visit, _ url.Values) (any, error) {
	all, err := fetchRotation(ctx, visit)
	if err == nil {
		all.Consumers = fetchAssurance(ctx, visit)
	}
	return all, err
}

func fetchRotation(ctx context.Context, visit *Visit) (*rotations, error) {
	resp, err := visit.admin().GetRotation(ctx, new(chanceryv1.GetRotationRequest))
	if err != nil {
		return nil, visit.explain(err)
	}
	all := &rotations{Former: resp.GetFormer(), Undo: resp.GetUndo()}
	if r := resp.GetRotation(); r != nil {
		all.Current = &rotation{Rotation: r, Time: resp.GetTime().AsTime(), GateWaits: map[string][]forecast.Wait{}}
		all.Current.fetchWaits(ctx, visit)
	}
	all.Past = collect.Map(resp.GetPast(), func(r *chanceryv1.Rotation) *rotation { return &rotation{Rotation: r} })
	return all, nil
}

// fetchWaits lists what holds the rotation up. Among the consumers, pods come first.
func (r *rotation) fetchWaits(ctx context.Context, visit *Visit) {
	answers, err := Ask(ctx, visit, func(c *client.Conn) (*adminv1.ListLaggingResponse, error) {
		return adminv1.NewInspectionClient(c).ListLagging(ctx, &adminv1.ListLaggingRequest{Foresee: true})
	})
	if err != nil {
		visit.AddGap("The consumers that the rotation waits for could not be listed: " + err.Error())
	}
	listed := forecast.Join(answers)
	o := forecast.OfRotation(r.Rotation, listed, r.Time)
	if o.Predictable {
		r.Expected = forecast.About(o.End.Sub(r.Time))
	}
	for _, w := range forecast.Merge(o.Waits) {
		switch {
		case w.Phase != r.Phase:
			r.Later = append(r.Later, w)
		case w.Row != nil:
			r.Laggards = append(r.Laggards, w)
		default:
			r.GateWaits[w.Gate] = append(r.GateWaits[w.Gate], w)
		}
	}
	r.Later = forecast.Longest(r.Later, r.Time)
	r.Later = r.Later[:min(len(r.Later), overviewLaggards)]
	const last = "~" // sorts after the name of any pod
	slices.SortStableFunc(r.Laggards, func(a, b forecast.Wait) int {
		return cmp.Compare(cmp.Or(a.Row.Pod, last), cmp.Or(b.Row.Pod, last))
	})
	r.MoreLaggards = int(listed.Omitted)
	r.limitLaggards(PageSize)
}

// limitLaggards keeps the first n laggards, and counts the others in MoreLaggards.
func (r *rotation) limitLaggards(n int) {
	if len(r.Laggards) > n {
		r.Laggards, r.MoreLaggards = r.Laggards[:n], r.MoreLaggards+len(r.Laggards)-n
	}
}

// Name describes the rotation as the findings do.
func (r *rotation) Name() string {
	x := health.Rotation{ID: r.Id, Kind: r.Kind, FromDomain: r.FromDomain, ToDomain: r.ToDomain, Back: r.Back}
	return x.Name()
}

// Group returns the command whose subcommands control the rotation.
func (r *rotation) Group() string {
	if r.ToDomain != "" {
		return "chancery trust migrate"
	}
	return "chancery rotate"
}

// Skips returns the overrides that skip a consumer, each with that consumer in place of its gate.
func (r *rotation) Skips() (all []*chanceryv1.RotationOverride) {
	for _, o := range r.Overrides {
		if skip, is := wait.SkipOf(o.GetGate()); is {
			o = proto.CloneOf(o)
			o.Gate = skip.String()
			all = append(all, o)
		}
	}
	return all
}

// OverriddenGates returns the other overrides.
func (r *rotation) OverriddenGates() []*chanceryv1.RotationOverride {
	return collect.Filter(r.Overrides, func(o *chanceryv1.RotationOverride) bool {
		_, isSkip := wait.SkipOf(o.GetGate())
		return !isSkip
	})
}

// Phases returns the steps, with the position of the rotation.
func (r *rotation) Phases() (all []phase) {
	names := status.Phases(r.Kind, r.ToDomain != "" || r.Partial)
	if !slices.Contains(names, r.Phase) { // a phase that only a newer server knows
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
