package policy

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
)

// This file lets `policy check` warn about a server's objects as it does about those of files.

// fetchCheckInput asks one replica for what check needs besides the policies.
func (w *World) fetchCheckInput(ctx context.Context, replica *client.Replica, cluster string) error {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	if cluster != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, parse.ClusterHeader, cluster)
	}
	resp, err := chanceryv1.NewAdminClient(replica.Conn).ExportPolicies(ctx,
		&chanceryv1.ExportPoliciesRequest{WantCheckInput: true})
	if err != nil {
		return fmt.Errorf("reading the server's pods and mesh objects: %w", err)
	}
	if len(resp.GetCheckInput()) == 0 {
		w.Notes = append(w.Notes, "the server is too old to export ports and mesh objects, so they were not checked; "+
			"add --kubeconfig")
		return nil
	}
	if err := json.Unmarshal(resp.GetCheckInput(), &w.ofServer); err != nil {
		return fmt.Errorf("server response: check input: %w", err)
	}
	w.Notes = append(w.Notes, w.ofServer.Notes...)
	return nil
}

// serverPods adds the Services of the server's CheckInput, and returns its pods.
func (w *World) serverPods() (map[registry.Name][]*workloads.Workload, error) {
	pods := map[registry.Name][]*workloads.Workload{} // clusters may have pods of the same name
	for _, data := range w.ofServer.Objects {
		var head struct {
			Kind     string
			Metadata registry.Name
		}
		err := json.Unmarshal(data, &head)
		d := yamldoc.Document{Item: -1, APIVersion: "v1", Kind: head.Kind, JSON: data}
		if err == nil && d.Kind != "Pod" {
			_, err = w.services.Add(d, "")
		} else if pod, invalid := workloads.Read(d, sourceServer, ""); err == nil && invalid == nil {
			pod.Source = sourceServer
			pods[head.Metadata] = append(pods[head.Metadata], pod)
		} else if err == nil { // it exceeds a limit of this command
			w.Notes = collect.AppendNew(w.Notes, fmt.Sprintf("pod %s is skipped: %v", head.Metadata, invalid))
		}
		if err != nil {
			return nil, fmt.Errorf("server response: check input: %w", err)
		}
	}
	return pods, nil
}

// checkServer reports the server's warnings, except about the objects that files or a cluster have supplied too.
func (r *report) checkServer(w *World) {
	own := collect.Set(slices.Concat(w.registry.objects, w.kuma.objects),
		func(o *registry.Object) policy.Ref { return *control.RefOf(o.Key) })
	said := slices.Clone(r.Warnings)
	for _, x := range w.ofServer.Warnings {
		// A warning without an object starts with the place where the server has read it.
		repeats := func(p problemJSON) bool { return strings.HasSuffix(x.Message, p.Message) }
		if (x.Object != nil && !own[*x.Object]) || (x.Object == nil && !slices.ContainsFunc(said, repeats)) {
			r.warn(problemJSON{x.Lint, sourceServer, x.Object, x.Field, x.Message})
		}
	}
}
