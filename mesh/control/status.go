package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Limits on what a status lists about objects.
const maxInvalid, maxWarnings = 1000, 200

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
	resp := &chanceryv1.GetMeshStatusResponse{Passthrough: c.passthrough(), SourceErrors: c.failures(0)}
	ambient := c.ambientAddresses()
	services := map[string]bool{}
	count := func(d *mesh.Destination) {
		if d.Outside != nil || d.IsPods() {
			return
		}
		services[d.Name] = true
		for _, p := range d.Ports {
			for _, e := range p.Endpoints {
				resp.Endpoints++
				if e.MTLS || ambient[podAddress{e.Cluster, e.Address}] {
					resp.MtlsEndpoints++
				}
			}
		}
	}
	resp.Synced = c.table.eachDestination(count)
	if !resp.Synced {
		for _, v := range c.views {
			if v.table.eachDestination(count) {
				resp.Synced = true
			} else {
				resp.Warnings = append(resp.Warnings, "the proxies of cluster "+v.cluster+" get nothing from this replica")
			}
		}
	}
	resp.Services = uint32(len(services))
	if c.env.Policies == nil {
		resp.Warnings = append(resp.Warnings,
			"the config has no `policy`, so Envoy proxies wait for policies and stay unready")
	}
	c.addAmbient(ctx, resp)
	resp.Warnings = append(resp.Warnings, c.covered().warnings()...)
	resp.Warnings = append(resp.Warnings, c.files.Warnings()...)
	resp.Warnings = append(resp.Warnings, c.kumaWarnings()...)
	resp.Warnings = append(resp.Warnings, c.warnings()...)
	c.addGlobal(resp)
	faulty := c.faulty()
	resp.Invalid = fairShare(faulty, maxInvalid, (*chanceryv1.InvalidMeshObject).GetNamespace)
	resp.InvalidOmitted = uint32(len(faulty) - len(resp.Invalid))
	return resp, nil
}

// faulty returns the objects that are invalid, then those that are over a limit or in conflict.
func (c *Controller) faulty() (all []*chanceryv1.InvalidMeshObject) {
	add := func(key registry.Key, source string) *chanceryv1.InvalidMeshObject {
		all = append(all, &chanceryv1.InvalidMeshObject{
			Kind: key.Kind.Kind, Namespace: key.Namespace, Name: key.Name.Name,
			Source: cmp.Or(source, "cluster "+key.Cluster),
		})
		return all[len(all)-1]
	}
	for _, s := range c.registry.Invalid() {
		o := add(s.Key, s.Source)
		o.LastGood = s.LastGood
		o.Closed = s.Closed
		o.Errors = collect.Map(s.Errors, policy.Problem.String)
	}
	for _, f := range c.findings() {
		// An entry that does not fit or is in conflict here still works for the proxies that istiod configures.
		if !f.warning && !(f.Kind == registry.ServiceEntries && c.leftToIstio(f)) {
			o := add(f.Key, f.source)
			o.Errors = []string{f.cause}
			o.Effect = f.effect
			o.Closed = f.closed
		}
	}
	return all
}

// warnings describes what valid objects ask for and do not get.
func (c *Controller) warnings() (lines []string) {
	type warning struct {
		registry.Key
		text string
	}
	var all []warning
	for _, f := range c.findings(c.covered().findings...) {
		if f.warning {
			all = append(all, warning{f.Key, f.cause + "; " + f.effect})
		}
	}
	for _, kind := range c.registry.Kinds() {
		for _, o := range c.registry.List(kind) {
			for _, p := range o.Warnings {
				all = append(all, warning{o.Key, p.String()})
			}
		}
	}
	for _, w := range fairShare(all, maxWarnings, func(w warning) string { return w.Namespace }) {
		lines = append(lines, fmt.Sprintf("%s %s: %s", w.Kind.Kind, w.Name, w.text))
	}
	if more := len(all) - len(lines); more > 0 {
		lines = append(lines, "and "+text.Count(more, "more warning")+" about objects")
	}
	return lines
}

// fairShare returns up to limit items in their order. Namespaces take turns, so that none can hide another's items.
func fairShare[T any](all []T, limit int, namespace func(T) string) []T {
	turn := make([]int, len(all)) // each item's position among those of its namespace
	order := make([]int, len(all))
	seen := map[string]int{}
	for i, item := range all {
		turn[i] = seen[namespace(item)]
		order[i] = i
		seen[namespace(item)]++
	}
	slices.SortStableFunc(order, func(i, j int) int { return turn[i] - turn[j] })
	order = order[:min(len(order), limit)]
	slices.Sort(order)
	return collect.Map(order, func(i int) T { return all[i] })
}

// Problems is the health check of the sources, the objects and the calls between clusters. c may be nil.
func (c *Controller) Problems() []health.Finding {
	if c == nil {
		return nil
	}
	all := c.failures(health.Grace("mesh.failing"))
	if faulty := c.faulty(); len(faulty) > 0 {
		o := faulty[0]
		all = append(all, fmt.Sprintf("%s, such as %s %s: %s", text.Count(len(faulty), "invalid object"), o.Kind,
			registry.Name{Namespace: o.Namespace, Name: o.Name}, o.Errors[0]))
	}
	overlaps, unreachable, ignored := c.GlobalProblems(health.Grace("mesh.peer-unreachable"))
	return slices.Concat(
		health.RetryingExcept(append(c.failures(0), c.unreachablePeers(0)...), slices.Concat(all, unreachable)),
		health.Warn("mesh.failing", "service registry", "is incomplete or stale", all...),
		health.Warn("mesh.ineffective", "mesh objects", "do not have the effect that they ask for", c.ineffective()...),
		health.Warn("mesh.overlap", "pod networks", "overlap", overlaps...),
		health.Warn("mesh.peer-unreachable", "remote endpoints", "may be stale", unreachable...),
		health.Warn("mesh.export-ignored", "global Services", "lack endpoints", ignored...))
}
