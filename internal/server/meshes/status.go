package meshes

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/registry"
)

// maxInvalid limits the objects that a status lists.
const maxInvalid = 1000

// Service implements chancery.v1.Mesh with the methods of a Controller, which may be nil.
type Service struct {
	*Controller
	chanceryv1.UnsafeMeshServer
}

// admit checks that the mesh is configured, and authorizes an admin call.
func (c *Controller) admit(ctx context.Context) error {
	if c == nil {
		return status.Error(codes.FailedPrecondition, "the mesh is not enabled: the server's config has no `mesh`")
	}
	_, err := c.env.ActorOf(ctx)
	return err
}

// GetMeshStatus describes the registry.
func (c *Controller) GetMeshStatus(
	ctx context.Context, _ *chanceryv1.GetMeshStatusRequest,
) (*chanceryv1.GetMeshStatusResponse, error) {
	if err := c.admit(ctx); err != nil {
		return nil, err
	}
	all, _ := c.table.Since(0)
	resp := &chanceryv1.GetMeshStatusResponse{
		Synced: all.Version != 0, Passthrough: c.settings.passthrough, SourceErrors: c.trouble(0),
	}
	for _, r := range all.Put {
		if r.Destination == nil {
			continue
		}
		resp.Services++
		for _, p := range r.Destination.Ports {
			for _, e := range p.Endpoints {
				if resp.Endpoints++; e.MTLS {
					resp.MtlsEndpoints++
				}
			}
		}
	}
	if c.env.Policies == nil {
		resp.Warnings = append(resp.Warnings,
			"the config has no `policy`, so Envoy proxies wait for policies and stay unready")
	}
	resp.Warnings = append(resp.Warnings, c.kumaWarnings()...)
	invalid := c.registry.Invalid()
	resp.InvalidOmitted = uint32(max(len(invalid)-maxInvalid, 0))
	for _, s := range invalid[:min(len(invalid), maxInvalid)] {
		resp.Invalid = append(resp.Invalid, invalidObject(s))
	}
	return resp, nil
}

func invalidObject(s registry.Status) *chanceryv1.InvalidMeshObject {
	o := &chanceryv1.InvalidMeshObject{
		Kind: s.Kind.Kind, Namespace: s.Namespace, Name: s.Name.Name, Source: s.Source, LastGood: s.LastGood,
	}
	if o.Source == "" {
		o.Source = "cluster " + s.Cluster
	}
	for _, p := range s.Errors {
		o.Errors = append(o.Errors, p.String())
	}
	return o
}

// Trouble summarizes the failing sources and invalid objects for the server's status, or returns "".
func (c *Controller) Trouble() string {
	if c == nil {
		return ""
	}
	all := c.trouble(time.Minute)
	if invalid := c.registry.Invalid(); len(invalid) > 0 {
		s := invalid[0]
		all = append(all, fmt.Sprintf("%d invalid objects, such as %s %s: %s", len(invalid), s.Kind.Kind, s.Name,
			s.Errors[0]))
	}
	return strings.Join(all[:min(len(all), 5)], "; ")
}
