package policy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/server/adminflags"
)

// fetchFromReplicas returns one replica's policies with the workloads of all, because a workload other than a watched
// pod, such as a VM, is known only to the replica of its agent.
func (w *World) fetchFromReplicas(
	ctx context.Context, server *adminflags.Flags, cluster string,
) (*chanceryv1.ExportPoliciesResponse, error) {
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
	w.allExported = first.inherited
	for _, a := range answers[1:] {
		first.Workloads = withNewWorkloads(first.Workloads, a.Value.GetWorkloads())
	}
	for _, replica := range silent.All() {
		w.Notes = append(w.Notes, "workloads that only their agents report are missing for "+replica)
	}
	if w.registry.wanted {
		err = w.fetchCheckInput(ctx, answers[0].Replica, cluster)
	}
	return first.ExportPoliciesResponse, err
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
	inherited [][]byte
}

// fetchExport returns the server's export of a cluster or, with "", of all.
func fetchExport(ctx context.Context, c chanceryv1.AdminClient, cluster string) (export, error) {
	q := new(chanceryv1.ExportPoliciesRequest)
	if cluster == "" {
		all, err := c.ExportPolicies(ctx, q)
		return export{all, nil}, err
	}
	var header metadata.MD
	ofCluster := metadata.AppendToOutgoingContext(ctx, parse.ClusterHeader, cluster)
	own, err := c.ExportPolicies(ofCluster, q, grpc.Header(&header))
	if err != nil || len(header.Get(parse.InheritsHeader)) == 0 {
		return export{own, nil}, err
	}
	all, err := c.ExportPolicies(ctx, q)
	return export{own, all.GetObjects()}, err
}

// inheritFrom sets w.all to the objects of all of the server's clusters, from which one cluster's workloads inherit
// restrictions. The objects that the world has read so far come first, and override them.
func (w *World) inheritFrom(p parse.Parser) {
	if len(w.allExported) == 0 {
		return
	}
	w.all = slices.Clone(w.Objects)
	for _, data := range w.allExported {
		w.mentions(data)
		w.all = append(w.all, p.ParseJSON(data, sourceServer))
	}
}

// export adds the policies and workloads that a server has exported, and notes what that server could not read.
func (w *World) export(e *chanceryv1.ExportPoliciesResponse) error {
	p := w.Parser()
	p.DefaultNamespace = cmp.Or(e.GetDefaultNamespace(), p.DefaultNamespace)
	w.inheritFrom(p)
	for _, o := range e.GetObjects() {
		w.object(p, o, sourceServer)
	}
	for _, message := range e.GetSourceErrors() {
		if names, is := strings.CutPrefix(message, parse.ClustersDiffer); is {
			w.gaps = append(w.gaps, "the server's clusters have different policies; give --cluster with one of "+names)
			continue
		}
		w.Notes = append(w.Notes, "the server's policies may be missing or out of date: "+message)
	}
	pods, err := w.serverPods()
	if err != nil {
		return err
	}
	exported := map[registry.Name]bool{}
	for i, data := range e.GetWorkloads() {
		var one policy.Workload
		if err := json.Unmarshal(data, &one); err != nil {
			return fmt.Errorf("server response: workloads[%d]: %w", i, err)
		}
		name := registry.Name{Namespace: one.Namespace, Name: one.Name}
		exported[name] = true
		workload := workloads.OfPod(one, sourceServer)
		for _, pod := range pods[name] {
			workload.TakePorts(pod)
		}
		w.Workloads = append(w.Workloads, workload)
	}
	for _, name := range slices.SortedFunc(maps.Keys(pods), registry.Name.Compare) {
		if !exported[name] {
			w.Workloads = append(w.Workloads, pods[name]...)
		}
	}
	return nil
}
