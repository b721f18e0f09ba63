package console

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/checkup"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

type rotations struct {
	Current *rotation // nil if none is in progress
	Past    []*rotation
	Former  []*chanceryv1.FormerUse
}

type rotation struct {
	*chanceryv1.Rotation
	// Pods are the first of those that the gate "consumers" waits for, and MorePods counts the rest.
	Pods     []*inspectionv1.Laggard
	MorePods int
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
	return askRotation(ctx, f)
}

func askRotation(ctx context.Context, f *fleet) (*rotations, error) {
	resp, err := f.admin().GetRotation(ctx, new(chanceryv1.GetRotationRequest))
	if err != nil {
		return nil, f.explain(err)
	}
	all := &rotations{Former: resp.GetFormer()}
	if r := resp.GetRotation(); r != nil {
		all.Current = &rotation{Rotation: r}
		all.Current.askPods(ctx, f)
	}
	for _, r := range resp.GetPast() {
		all.Past = append(all.Past, &rotation{Rotation: r})
	}
	return all, nil
}

// askPods lists the pods that hold the rotation up.
func (r *rotation) askPods(ctx context.Context, f *fleet) {
	if !slices.ContainsFunc(r.Gates, func(g *chanceryv1.Gate) bool { return g.Name == "consumers" && !g.Passed }) {
		return
	}
	answers, err := gather(f, func(c *adminclient.Conn) (*inspectionv1.ListLaggingResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListLagging(ctx, new(inspectionv1.ListLaggingRequest))
	})
	if err != nil {
		f.Gaps = append(f.Gaps, "The pods that the rotation waits for could not be listed: "+err.Error())
	}
	pods := map[string]*inspectionv1.Laggard{}
	sidecars := sync.OnceValue(func() map[string]string { return askSidecars(ctx, f) })
	for _, a := range answers {
		r.MorePods += int(a.GetOmitted())
		for _, l := range a.GetLaggards() {
			if id, _, _ := strings.Cut(l.GetName(), " at "); l.GetPod() == "" && l.GetConnected() {
				l.Pod = sidecars()[strings.TrimPrefix(id, "agent ")]
			}
			if l.GetPod() != "" && !pods[l.GetPod()].GetConnected() {
				pods[l.GetPod()] = l
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pods)) {
		r.Pods = append(r.Pods, pods[name])
	}
	r.limitPods(pageSize)
}

// askSidecars returns the pod of each identity that only one pod has. A server that does not watch pods names a
// lagging sidecar only by its identity. On an error the gate's own sentences have to do.
func askSidecars(ctx context.Context, f *fleet) map[string]string {
	all, _ := askIdentities(ctx, f)
	pods := make(map[string]string, len(all))
	for _, x := range all {
		if other, seen := pods[x.ID]; seen && other != x.Pod {
			x.Pod = ""
		}
		pods[x.ID] = x.Pod
	}
	return pods
}

func (r *rotation) limitPods(n int) {
	if len(r.Pods) > n {
		r.Pods, r.MorePods = r.Pods[:n], r.MorePods+len(r.Pods)-n
	}
}

// Name describes the rotation as the findings do.
func (r *rotation) Name() string {
	x := checkup.Rotation{ID: r.Id, Kind: r.Kind, FromDomain: r.FromDomain, ToDomain: r.ToDomain, Back: r.Back}
	return x.Name()
}

// Phases returns the steps, with the position of the rotation.
func (r *rotation) Phases() (all []phase) {
	names := adminstatus.Phases(r.Kind, r.ToDomain != "")
	if !slices.Contains(names, r.Phase) { // of a newer server
		names = []string{r.Phase}
	}
	state := "done"
	for _, name := range names {
		switch {
		case name == r.Phase:
			all, state = append(all, phase{name, "current", phasePurposes[name]}), "pending"
		case r.Back && (name == "prepare" || name == "distribute" || name == "issue"): // a rollback skips these
		default:
			all = append(all, phase{name, state, phasePurposes[name]})
		}
	}
	return all
}
