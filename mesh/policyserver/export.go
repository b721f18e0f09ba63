package policyserver

import (
	"context"
	"encoding/json"
	"iter"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/parse"
)

// maxExported fits in an admin API response.
const maxExported = 48 << 20

// ExportPolicies returns the objects in effect, the mesh settings and the workloads, so that a command can evaluate the
// server's policies itself. A query selects among the workloads, or asks for a summary of their coverage instead.
func (a *Admin) ExportPolicies(
	ctx context.Context, req *chanceryv1.ExportPoliciesRequest,
) (*chanceryv1.ExportPoliciesResponse, error) {
	if err := a.admit(ctx, "policies exported"); err != nil {
		return nil, err
	}
	cluster, err := a.exportedCluster(ctx)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(a.sources.mesh.current())
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	resp := &chanceryv1.ExportPoliciesResponse{
		Mesh: text, Generation: a.attachers.Generation(), Objects: a.intake.Raw(),
		DefaultNamespace: a.parser.DefaultNamespace, SourceErrors: a.sources.failures(0),
	}
	withPods := func(all iter.Seq[policy.Workload]) iter.Seq[policy.Workload] { return a.withWatched(cluster, all) }
	if cluster != "" {
		resp.Objects = a.intake.raw(func(source string) bool { return a.attachers.Owns(cluster, source) })
	} else if !a.clusters.agree() {
		resp.SourceErrors = append(resp.SourceErrors, parse.ClustersDiffer+strings.Join(a.attachers.Clusters(), ", "))
	}
	resp.Linkerd, err = json.Marshal(a.parser.LinkerdSettings())
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	var pods []policy.Workload
	noticesOf := a.statuses.coverage.notifier()
	if q := req.GetQuery(); q == nil {
		pods = slices.Collect(withPods(slices.Values(a.attachers.Workloads())))
	} else if q.WantCoverage {
		all := withPods(a.attachers.AllWorkloads())
		resp.Summary = workloadlist.CoverWorkloads(all, resp.Objects, a.attachers.Preview, noticesOf)
	} else {
		pods, resp.Summary, err = workloadlist.SelectWorkloads(q, withPods(a.attachers.AllWorkloads()), resp.Objects)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	resp.Workloads = make([][]byte, len(pods))
	for i := range pods {
		w := struct {
			*policy.Workload
			Enforcement []enforcement.Notice `json:"enforcement,omitempty"`
		}{Workload: &pods[i]}
		if req.GetQuery() != nil { // only the console sends one
			w.Enforcement = noticesOf(w.Cluster, w.Namespace, w.Name)
		}
		resp.Workloads[i], err = json.Marshal(w)
		if err != nil {
			return nil, status.Error(codes.Internal, err.Error())
		}
	}
	size := len(text) + collect.Sum(slices.Concat(resp.Objects, resp.Workloads), func(o []byte) int { return len(o) })
	if size > maxExported {
		return nil, status.Errorf(codes.ResourceExhausted,
			"objects and workloads take %d bytes and the export limit is %d; use the files or the cluster "+
				"directly", size, maxExported)
	}
	return resp, nil
}

// exportedCluster returns the cluster whose own objects and workloads a call asks for, or "" for those of all.
func (a *Admin) exportedCluster(ctx context.Context) (cluster string, _ error) {
	asked := metadata.ValueFromIncomingContext(ctx, parse.ClusterHeader)
	all := a.attachers.Clusters()
	if len(asked) > 0 && len(all) > 0 {
		if cluster = asked[0]; !slices.Contains(all, cluster) {
			return "", status.Errorf(codes.InvalidArgument, "cluster %.80q has no policies of its own; these do: %s",
				cluster, strings.Join(all, ", "))
		}
	}
	if a.sources.unread() || (cluster != "" && !a.sources.serves(cluster)) {
		return "", status.Errorf(codes.FailedPrecondition, "policy sources are not synced yet: %q", a.sources.failures(0))
	}
	if cluster != "" && a.attachers.Inherits() {
		return cluster, grpc.SetHeader(ctx, metadata.Pairs(parse.InheritsHeader, "true"))
	}
	return cluster, nil
}

// withWatched iterates over the workloads that agents subscribe to, and then over the other watched pods. A cluster
// other than "" selects among them.
func (a *Admin) withWatched(cluster string, subscribed iter.Seq[policy.Workload]) iter.Seq[policy.Workload] {
	watched := a.sources.pods.known()
	if len(watched) == 0 && cluster == "" {
		return subscribed
	}
	selected := func(w *policy.Workload) bool { return cluster == "" || w.Cluster == cluster }
	return func(yield func(policy.Workload) bool) {
		seen := make(map[string]bool, len(watched))
		for w := range subscribed {
			if !selected(&w) {
				continue
			}
			seen[w.String()] = true
			if !yield(w) {
				return
			}
		}
		for _, w := range watched {
			if selected(&w) && !seen[w.String()] && !yield(w) {
				return
			}
		}
	}
}

// ExportCheckInput answers a call of ExportPolicies that asks for a CheckInput. more adds the part of the service
// registry, for a cluster or, with "", for all. It is nil without the group `mesh`.
func (a *Admin) ExportCheckInput(
	ctx context.Context, more func(cluster string, to *CheckInput),
) (*chanceryv1.ExportPoliciesResponse, error) {
	if err := a.admit(ctx, "policies exported"); err != nil {
		return nil, err
	}
	cluster, err := a.exportedCluster(ctx)
	if err != nil {
		return nil, err
	}
	in := new(CheckInput)
	ignored, unknown := a.ignored()
	in.Notes = unknown
	in.Warn(lint.Ignored, slices.Concat(ignored, a.sources.fileWarnings())...)
	a.lister.add(ctx, cluster, in)
	if more != nil {
		more(cluster, in)
	}
	data, err := json.Marshal(in)
	if err == nil && len(data) > maxExported {
		in.Objects = nil
		in.Notes = append(in.Notes, "the server's pods and Services are too large to export, so ports were not "+
			"checked; add --kubeconfig")
		data, err = json.Marshal(in)
	}
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return &chanceryv1.ExportPoliciesResponse{CheckInput: data}, nil
}
