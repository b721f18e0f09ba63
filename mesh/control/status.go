package control

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// Limits on what a status lists about objects.
const maxInvalid, maxWarnings = 1000, 200

// Status is the admin service chancery.v1.Mesh, and reports the mesh's health.
type Status struct {
	chanceryv1.UnsafeMeshServer
	actorOf    access.ActorFunc
	publishers *Publishers
	findings   *Findings
	failures   *failureSources
	global     *globalGroup
	ztunnels   *Ztunnels // nil without mesh.ztunnel
}

// GetMeshStatus describes the registry.
func (s *Status) GetMeshStatus(
	ctx context.Context, _ *chanceryv1.GetMeshStatusRequest,
) (*chanceryv1.GetMeshStatusResponse, error) {
	if _, err := s.actorOf(ctx); err != nil {
		return nil, err
	}
	meshWide := s.publishers.meshWide
	resp := &chanceryv1.GetMeshStatusResponse{Passthrough: meshWide.closedBy() == "", SourceErrors: s.failures.list(0)}
	countDestinations(s.publishers, resp)
	if meshWide.policies == nil {
		resp.Warnings = append(resp.Warnings,
			"the config has no `policy`, so Envoy proxies wait for policies and stay unready")
	}
	if s.ztunnels != nil && resp.Synced {
		resp.Warnings = append(resp.Warnings, s.ztunnels.warnings(ctx)...)
	}
	resp.Warnings = append(resp.Warnings, s.findings.coverage.current().warnings()...)
	if files := s.findings.files; files != nil {
		resp.Warnings = append(resp.Warnings, files.watcher.Warnings()...)
	}
	resp.Warnings = append(resp.Warnings, meshWide.kuma.warnings(meshWide.anyPassthrough())...)
	resp.Warnings = append(resp.Warnings, s.findings.warnings()...)
	s.global.addToStatus(resp)
	faulty := s.findings.faulty()
	resp.Invalid = fairShare(faulty, maxInvalid, (*chanceryv1.InvalidMeshObject).GetNamespace)
	resp.InvalidOmitted = uint32(len(faulty) - len(resp.Invalid))
	return resp, nil
}

// countDestinations adds the numbers of published Services and endpoints to a status. Until the mesh-wide table is
// published, it counts those of the clusters that have synced.
func countDestinations(ps *Publishers, resp *chanceryv1.GetMeshStatusResponse) {
	ambient := ambientAddresses(ps.meshWide.objects)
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
	resp.Synced = ps.meshWide.table.eachDestination(count)
	if !resp.Synced {
		for _, p := range ps.perCluster {
			if p.table.eachDestination(count) {
				resp.Synced = true
			} else {
				resp.Warnings = append(resp.Warnings,
					"the proxies of cluster "+p.objects.cluster+" get nothing from this replica")
			}
		}
	}
	resp.Services = uint32(len(services))
}

// podAddress is an address within the scope of a cluster.
type podAddress struct{ cluster, address string }

// ambientAddresses returns the addresses of the pods that ztunnel reaches with mTLS.
func ambientAddresses(c *clusterObjects) map[podAddress]bool {
	ambient := map[podAddress]bool{}
	for o := range c.registry.AllPods() {
		for _, a := range o.Value.(*registry.Pod).Addresses {
			if wds.UsesHBONE(o) {
				ambient[podAddress{c.settings.scopeOf(o.Cluster), a.String()}] = true
			}
		}
	}
	return ambient
}

// GetExternalServices describes who may reach each external service.
func (s *Status) GetExternalServices(
	ctx context.Context, _ *chanceryv1.GetExternalServicesRequest,
) (*chanceryv1.GetExternalServicesResponse, error) {
	if _, err := s.actorOf(ctx); err != nil {
		return nil, err
	}
	meshWide := s.publishers.meshWide
	m := meshWide.kuma.compiled.Load()
	if !meshWide.settings.config.Kuma.On() {
		return nil, status.Error(codes.FailedPrecondition, "mesh.kuma.mode is off; set it to report or enforce")
	} else if m == nil {
		return nil, status.Error(codes.FailedPrecondition, "the registry has not synced; see `chancery mesh status`")
	}
	report := m.Status(meshWide.kuma.workloads(), meshWide.anyPassthrough())
	report.Exceptions = s.findings.coverage.current().permissions
	report.Enforced = report.Enforced && len(report.Exceptions.Where(enforcement.Verdict.Gap)) == 0
	data, err := json.Marshal(report)
	return &chanceryv1.GetExternalServicesResponse{Status: data}, err
}

// ExplainRoute returns what a pod's ztunnel does with its connections to a destination.
func (s *Status) ExplainRoute(
	ctx context.Context, q *chanceryv1.ExplainRouteRequest,
) (*chanceryv1.ExplainRouteResponse, error) {
	if _, err := s.actorOf(ctx); err != nil {
		return nil, err
	}
	if s.ztunnels == nil {
		return nil, status.Error(codes.FailedPrecondition, "ztunnel is not served: the config has no `mesh.ztunnel`")
	}
	result, err := s.ztunnels.server.Explain(ctx, q.GetFrom(), q.GetTo())
	if err != nil {
		return nil, err
	}
	resp := &chanceryv1.ExplainRouteResponse{Steps: result.Steps}
	for _, h := range result.Hops {
		resp.Hops = append(resp.Hops, &chanceryv1.RouteHop{
			Share: h.Share, Error: h.Error, Workload: h.Workload.GetUid(), Cluster: h.Workload.GetClusterId(),
			Waypoint: h.Waypoint, Protocol: h.Protocol, Address: h.Address, Authority: h.Authority,
			Identities: h.Identities,
		})
	}
	return resp, nil
}

// Problems is the health check of the sources, the objects and the calls between clusters.
func (s *Status) Problems() []health.Finding {
	all := s.failures.list(health.Grace("mesh.failing"))
	if faulty := s.findings.faulty(); len(faulty) > 0 {
		o := faulty[0]
		all = append(all, fmt.Sprintf("%s, such as %s %s: %s", text.Count(len(faulty), "invalid object"), o.Kind,
			registry.Name{Namespace: o.Namespace, Name: o.Name}, o.Errors[0]))
	}
	overlaps, unreachable, ignored := s.global.problems(health.Grace("mesh.peer-unreachable"))
	current := append(s.failures.list(0), s.global.unreachablePeers(0)...)
	return slices.Concat(
		health.RetryingExcept(current, slices.Concat(all, unreachable)),
		health.Warn("mesh.failing", "service registry", "is incomplete or stale", all...),
		health.Warn("mesh.ineffective", "mesh objects", "do not have the effect that they ask for",
			s.findings.ineffective()...),
		health.Warn("mesh.overlap", "pod networks", "overlap", overlaps...),
		health.Warn("mesh.peer-unreachable", "remote endpoints", "may be stale", unreachable...),
		health.Warn("mesh.export-ignored", "global Services", "lack endpoints", ignored...))
}

func (s *Status) registerGauges(reg prometheus.Registerer) {
	gauge := func(name, help string, count func() int) {
		opts := prometheus.GaugeOpts{Name: name, Help: help}
		reg.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 { return float64(count()) }))
	}
	gauge("chancery_mesh_invalid_objects",
		"Objects of the service registry that are invalid, over a limit or in conflict.",
		func() int { return len(s.findings.faulty()) })
	gauge("chancery_mesh_failing",
		"Failures of the service registry's sources and of the injection webhook, as in `chancery mesh status`.",
		func() int { return len(s.failures.list(0)) })
	gauge("chancery_mesh_peers_unreachable",
		"Clusters of other CAs in `mesh.global` whose changes do not reach this replica.",
		func() int { return len(s.global.unreachablePeers(0)) })
}
