package policy

import (
	"context"
	"encoding/json"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/adminflags"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// fetchFromReplicas returns one replica's policies with the workloads of all, because a workload that is no watched pod
// is known only to the replica of its agent.
func (w *World) fetchFromReplicas(
	ctx context.Context, server *adminflags.Flags, cluster string,
) (*chanceryv1.ExportPoliciesResponse, error) {
	replicas, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return nil, err
	}
	defer replicas.Close()
	type export struct {
		*chanceryv1.ExportPoliciesResponse
		inherited [][]byte
	}
	answers, silent, err := client.CallAll(ctx, replicas, serverTimeout,
		func(ctx context.Context, r *client.Replica) (export, error) {
			var own World
			resp, err := own.fetchExport(ctx, chanceryv1.NewAdminClient(r.Conn), cluster)
			return export{resp, own.allExported}, err
		})
	if err != nil {
		return nil, err
	}
	first := answers[0].Value
	w.allExported = first.inherited
	for _, a := range answers[1:] {
		first.Workloads = withNewWorkloads(first.Workloads, a.Value.GetWorkloads())
	}
	for _, replica := range silent.All() {
		w.Notes = append(w.Notes, "workloads that only their agents report are missing for "+replica)
	}
	return first.ExportPoliciesResponse, nil
}

// withNewWorkloads appends the exported workloads that all lacks.
func withNewWorkloads(all, more [][]byte) [][]byte {
	nameOf := func(data []byte) string {
		var w policy.Workload
		_ = json.Unmarshal(data, &w) // whoever reads the export reports an invalid one
		// The agents of one host share its name.
		return w.Cluster + " " + paging.WorkloadKey(w.String(), &w, nil)
	}
	known := collect.Set(all, nameOf)
	for _, data := range more {
		if !known[nameOf(data)] {
			all = append(all, data)
		}
	}
	return all
}
