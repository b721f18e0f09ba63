package policies

import (
	"context"
	"encoding/json"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// maxExported fits in an admin API response.
const maxExported = 48 << 20

// ExportPolicies implements chancery.v1.Admin.
func (d *Controller) ExportPolicies(
	ctx context.Context, _ *chanceryv1.ExportPoliciesRequest,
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
		Mesh: text, Generation: d.attacher.Generation(), Objects: d.intake.Raw(),
		DefaultNamespace: d.settings.config.DefaultNamespace, SourceErrors: d.trouble(0),
	}
	if resp.Linkerd, err = json.Marshal(d.parse.LinkerdSettings()); err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	if resp.Workloads, err = d.workloads(); err != nil {
		return nil, status.Error(codes.Internal, err.Error())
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

// workloads returns the JSON of the workloads that agents subscribe to, and of other known pods.
func (d *Controller) workloads() (all [][]byte, _ error) {
	pods := d.env.Pods()
	seen := make(map[string]bool, len(pods))
	for w, encoded := range d.attacher.EncodedWorkloads() {
		if all = append(all, []byte(encoded)); len(pods) > 0 {
			seen[w.String()] = true
		}
	}
	for _, w := range pods {
		if !seen[w.String()] {
			encoded, err := json.Marshal(w)
			if err != nil {
				return nil, err
			}
			all = append(all, encoded)
		}
	}
	return all, nil
}
