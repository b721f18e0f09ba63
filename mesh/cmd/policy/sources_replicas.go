package policy

import (
	"context"
	"encoding/json"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/server/adminflags"
)

// fetchFromReplicas returns one replica's policies with the workloads of all, because a workload other than a watched
// pod, such as a VM, is known only to the replica of its agent.
func fetchFromReplicas(
	ctx context.Context, server *adminflags.Flags, cluster string, said *remarks,
) (*export, error) {
	replicas, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return nil, err
	}
	defer replicas.Close()
	answers, silent, err := client.CallAll(ctx, replicas, serverTimeout,
		func(ctx context.Context, r *client.Replica) (export, error) {
			return fetchExport(ctx, chanceryv1.NewAdminClient(r.Conn), cluster)
		})
	if err != nil {
		return nil, err
	}
	first := answers[0].Value
	for _, a := range answers[1:] {
		first.Workloads = withNewWorkloads(first.Workloads, a.Value.GetWorkloads())
	}
	for _, replica := range silent.All() {
		said.notes = append(said.notes, "workloads that only their agents report are missing for "+replica)
	}
	if said.checking {
		first.checkInput, err = fetchCheckInput(ctx, answers[0].Replica, cluster, said)
	}
	return &first, err
}

// withNewWorkloads returns all, followed by the workloads in more that are not in it. Each is in JSON.
func withNewWorkloads(all, more [][]byte) [][]byte {
	nameOf := func(data []byte) string {
		var w policy.Workload
		_ = json.Unmarshal(data, &w) // whoever reads the export reports an invalid one
		// The name alone is not enough, because the agents of one host share it.
		return w.Cluster + " " + workloadlist.WorkloadKey(w.String(), &w, nil)
	}
	known := collect.Set(all, nameOf)
	for _, data := range more {
		if !known[nameOf(data)] {
			all = append(all, data)
		}
	}
	return all
}

// export is a server's export, with the objects that its cluster inherits from.
type export struct {
	*chanceryv1.ExportPoliciesResponse
	inherited  [][]byte
	checkInput policyserver.CheckInput // only check asks for it
}

// fetchExport returns the server's export of a cluster or, with "", of all.
func fetchExport(ctx context.Context, c chanceryv1.AdminClient, cluster string) (export, error) {
	q := new(chanceryv1.ExportPoliciesRequest)
	if cluster == "" {
		all, err := c.ExportPolicies(ctx, q)
		return export{ExportPoliciesResponse: all}, err
	}
	var header metadata.MD
	ofCluster := metadata.AppendToOutgoingContext(ctx, parse.ClusterHeader, cluster)
	own, err := c.ExportPolicies(ofCluster, q, grpc.Header(&header))
	if err != nil || len(header.Get(parse.InheritsHeader)) == 0 {
		return export{ExportPoliciesResponse: own}, err
	}
	all, err := c.ExportPolicies(ctx, q)
	return export{ExportPoliciesResponse: own, inherited: all.GetObjects()}, err
}

// fetchCheckInput asks one replica for what check needs besides the policies.
func fetchCheckInput(
	ctx context.Context, replica *client.Replica, cluster string, said *remarks,
) (input policyserver.CheckInput, _ error) {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	if cluster != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, parse.ClusterHeader, cluster)
	}
	resp, err := chanceryv1.NewAdminClient(replica.Conn).ExportPolicies(ctx,
		&chanceryv1.ExportPoliciesRequest{WantCheckInput: true})
	if err != nil {
		return input, fmt.Errorf("reading the server's pods and mesh objects: %w", err)
	}
	if len(resp.GetCheckInput()) == 0 {
		said.notes = append(said.notes,
			"the server is too old to export ports and mesh objects, so they were not checked; "+
				"add --kubeconfig")
		return input, nil
	}
	if err := json.Unmarshal(resp.GetCheckInput(), &input); err != nil {
		return input, fmt.Errorf("server response: check input: %w", err)
	}
	said.notes = append(said.notes, input.Notes...)
	return input, nil
}
