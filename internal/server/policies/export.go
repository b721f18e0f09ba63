package policies

import (
	"context"
	"encoding/json"
	"iter"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/policy"
)

// maxExported fits in an admin API response.
const maxExported = 48 << 20

// ExportPolicies implements chancery.v1.Admin.
func (d *Controller) ExportPolicies(
	ctx context.Context, req *chanceryv1.ExportPoliciesRequest,
) (*chanceryv1.ExportPoliciesResponse, error) {
	if err := d.admit(ctx, "policies exported"); err != nil {
		return nil, err
	}
	if d.unread() {
		return nil, status.Errorf(codes.FailedPrecondition, "policy sources are not synced yet: %q", d.trouble(0))
	}
	text, err := json.Marshal(d.meshNow())
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	resp := &chanceryv1.ExportPoliciesResponse{
		Mesh: text, Generation: d.views.Generation(), Objects: d.intake.Raw(),
		DefaultNamespace: d.settings.config.DefaultNamespace, SourceErrors: d.trouble(0),
	}
	if resp.Linkerd, err = json.Marshal(d.parse.LinkerdSettings()); err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	var pods []policy.Workload
	if q := req.GetQuery(); q == nil {
		pods = slices.Collect(d.withWatched(slices.Values(d.views.Workloads())))
	} else {
		pods, resp.Summary, err = paging.SelectWorkloads(q, d.withWatched(d.views.AllWorkloads()), resp.Objects)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	resp.Workloads = make([][]byte, len(pods))
	for i := range pods {
		if resp.Workloads[i], err = json.Marshal(&pods[i]); err != nil {
			return nil, status.Error(codes.Internal, err.Error())
		}
	}
	size := len(text)
	for _, o := range slices.Concat(resp.Objects, resp.Workloads) {
		size += len(o)
	}
	if size > maxExported {
		return nil, status.Errorf(codes.ResourceExhausted,
			"objects and workloads take %d bytes and the export limit is %d; use the files or the cluster "+
				"directly", size, maxExported)
	}
	return resp, nil
}

// withWatched iterates over the workloads that agents subscribe to, and then over the other watched pods.
func (d *Controller) withWatched(subscribed iter.Seq[policy.Workload]) iter.Seq[policy.Workload] {
	watched := d.env.Pods()
	if len(watched) == 0 {
		return subscribed
	}
	return func(yield func(policy.Workload) bool) {
		seen := make(map[string]bool, len(watched))
		for w := range subscribed {
			if seen[w.String()] = true; !yield(w) {
				return
			}
		}
		for _, w := range watched {
			if !seen[w.String()] && !yield(w) {
				return
			}
		}
	}
}
