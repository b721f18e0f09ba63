package podids

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	conditionType = "chancery.dev/Accepted"
	// surveyInterval is the minimum time between two surveys of all pods. The pause is also at least surveyPause times
	// as long as the last survey took, so that surveys use at most about 1% of a core.
	surveyInterval = time.Second
	surveyPause    = 100
	// rewriteInterval is the time before the same condition is written again. SPIRE's CRD and controller remove it.
	rewriteInterval = time.Minute
)

// tally counts the outcomes of one object.
type tally struct {
	served, failing int    // the pods that get the ID, and those that lack the ID or one of its names
	example         string // one failing pod: the first in alphabetical order, so that it is stable
}

// survey renders all pods, and returns each object's condition.
func (k *Cluster) survey() map[*Object]metav1.Condition {
	objects := k.current().objects
	tallies := map[string]tally{}
	for _, p := range k.pods.All() {
		results, _ := k.render(p)
		for _, r := range results {
			t := tallies[r.UID]
			why := cmp.Or(r.Failed, r.Refused)
			if why == nil {
				t.served++
				_, _, why = k.allowedNames(&r)
			}
			if why != nil {
				example := fmt.Sprintf("%s/%s: %v", p.Namespace, p.Name, why)
				t.failing++
				t.example = min(example, cmp.Or(t.example, example))
			}
			tallies[r.UID] = t
		}
	}
	all := map[*Object]metav1.Condition{}
	for _, o := range objects {
		all[o] = k.conditionOf(o, tallies[o.UID])
	}
	return all
}

// conditionOf returns the status condition of an object with these outcomes.
func (k *Cluster) conditionOf(o *Object, t tally) metav1.Condition {
	c := metav1.Condition{Type: conditionType, Status: metav1.ConditionFalse}
	switch {
	case o.Invalid != nil:
		c.Reason = "Invalid"
		c.Message = "No pod gets an ID: " + o.Invalid.Error()
	case o.Unsupported != nil:
		c.Reason = "UnsupportedField"
		c.Message = "No pod gets an ID: " + o.Unsupported.Error()
	case t.failing > 0:
		c.Reason = "PodsRefused"
		c.Message = fmt.Sprintf("Pods with an ID: %d. Pods that lack the ID or a name: %d, such as %s",
			t.served, t.failing, t.example)
	default:
		c.Status = metav1.ConditionTrue
		c.Reason = "Accepted"
		c.Message = fmt.Sprintf("Pods with an ID: %d", t.served)
	}
	if len(o.FederatesWith) > 0 {
		c.Message += ". federatesWith has no effect: every pod gets the bundles of the server's `federation`"
		if missing := lacking(o.FederatesWith, k.env.Federated()); missing != nil {
			c.Message += ", which lacks " + strings.Join(missing, ", ")
			if c.Status == metav1.ConditionTrue {
				c.Status = metav1.ConditionFalse
				c.Reason = "NotFederated"
			}
		}
	}
	c.Message = text.Shorten(c.Message, 1000)
	return c
}

// written is the last condition that was sent for an object.
type written struct {
	metav1.Condition
	at time.Time
}

// report keeps the problems and, on the leader, the objects' conditions up to date until ctx is canceled.
func (k *Cluster) report(ctx context.Context) {
	var surveyed [2]uint64 // the epoch and the count of pod changes at the last survey
	var conditions map[*Object]metav1.Condition
	var sent map[*Object]written
	task.Loop{Every: surveyInterval, Delayed: true}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		pause := surveyInterval
		epoch, err := k.Epoch()
		if err != nil || !k.follower.Synced() {
			return pause, nil
		}
		if versions := [2]uint64{epoch, k.podChanges.Load()}; versions != surveyed {
			start := time.Now()
			surveyed = versions
			conditions = k.survey()
			pause = max(pause, surveyPause*time.Since(start))
			var problems []string
			for o, c := range conditions {
				if c.Status != metav1.ConditionTrue {
					problems = append(problems, fmt.Sprintf("%s in cluster %s: %s", o.Name, k.name, c.Message))
				}
			}
			k.problems.Store(&problems)
		}
		if k.env.Authority.IsLeader() {
			sent = k.write(ctx, conditions, sent)
		}
		return pause, nil
	})
}

// write patches the conditions that differ from the objects'. It returns what has been sent for each.
func (k *Cluster) write(
	ctx context.Context, conditions map[*Object]metav1.Condition, before map[*Object]written,
) map[*Object]written {
	sent := map[*Object]written{}
	for o, c := range conditions {
		k.mu.RLock()
		stored := k.objects[o.Name]
		surveyed := slices.Contains(k.parsed.objects, o)
		k.mu.RUnlock()
		// The object has changed or was deleted since the survey.
		if !surveyed {
			continue
		}
		c.ObservedGeneration = stored.Generation
		sent[o] = before[o]
		all := slices.Clone(stored.Status.Conditions)
		sentLately := before[o].Condition == c && time.Since(before[o].at) < rewriteInterval
		if sentLately || !meta.SetStatusCondition(&all, c) {
			continue
		}
		sent[o] = written{c, time.Now()}
		patch, _ := json.Marshal(map[string]any{"status": map[string]any{"conditions": all}}) // only plain values
		err := k.client.Patch(types.MergePatchType).Resource(resource).Name(o.Name).SubResource("status").Body(patch).
			Timeout(10 * time.Second).Do(ctx).Error()
		if err != nil && ctx.Err() == nil {
			k.env.Logger.Warn("cannot write the status of a ClusterSPIFFEID", "cluster", k.name, "name", o.Name,
				"reason", err.Error())
		}
	}
	return sent
}

// Problems describes the watches that fail, and the objects that are not fully in effect.
func (c *Controller) Problems() (all []string) {
	for _, k := range c.clusters {
		if err := k.failure(); err != nil {
			all = append(all, fmt.Sprintf("those of cluster %s may be out of date: %v", k.name, err))
		}
		if found := k.problems.Load(); found != nil {
			all = append(all, slices.Sorted(slices.Values(*found))...)
		}
	}
	return all
}
