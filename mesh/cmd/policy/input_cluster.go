package policy

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
)

// addCluster adds the policies, pods and Services of a cluster.
func (in *Input) addCluster(ctx context.Context, kubeconfig string) error {
	c, err := listCluster(ctx, kubeconfig)
	if err != nil {
		return err
	}
	for _, o := range c.Policies {
		in.policies.addExisting(in.settings.Parser(), o, sourceCluster, &in.remarks)
	}
	for _, o := range c.Pods {
		in.addPod(o)
	}
	for _, o := range c.Services {
		if parse.KnownJSON(o) { // a Namespace with a default policy
			in.policies.addExisting(in.settings.Parser(), o, sourceCluster, &in.remarks)
		}
		var head struct{ APIVersion, Kind string }
		if err = json.Unmarshal(o, &head); err == nil {
			_, err = in.workloads.services.Add(yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: o},
				"")
		}
		if err != nil {
			return fmt.Errorf("a %s of the cluster: %w", head.Kind, err)
		}
	}
	in.kumaOfCluster(slices.Concat(c.Kuma, c.Services))
	if in.registry.wanted {
		in.registry.addCluster(slices.Concat(c.Rules, c.Services), in.settings.namespace(), &in.remarks)
		in.remarks.notes = append(in.remarks.notes, c.RuleNotes...)
	}
	in.remarks.gaps = append(in.remarks.gaps, c.Notes...)
	in.remarks.notes = append(in.remarks.notes, c.KumaNotes...)
	return nil
}

func terminated(pod yamldoc.Document) bool {
	var p struct {
		Status struct {
			Phase string `json:"phase"`
		} `json:"status"`
	}
	return pod.DecodePart(&p) == nil && (p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed")
}

// addPod adds a cluster's pod as a workload, unless it has terminated.
func (in *Input) addPod(data []byte) {
	d := yamldoc.Document{Item: -1, APIVersion: "v1", Kind: "Pod", JSON: data}
	if terminated(d) {
		return
	}
	one, err := workloads.Read(d, sourceCluster, "default")
	if err != nil {
		in.Wrong = append(in.Wrong, Wrong{sourceCluster, err.Error()})
		return
	}
	one.Source = sourceCluster
	in.registry.reviewVolumes(d, one.Source, "workload "+one.String())
	in.workloads.all = append(in.workloads.all, one)
}

// kumaOfCluster adds Kuma's objects, and the selectors of Services, from a cluster's objects in JSON.
func (in *Input) kumaOfCluster(objects [][]byte) {
	for _, data := range objects {
		var head struct{ APIVersion, Kind string }
		if json.Unmarshal(data, &head) == nil {
			in.kumaDocument(yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: data}, sourceCluster)
		}
	}
}
