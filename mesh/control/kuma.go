package control

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
)

// kumaState is what the Controller has published for Kuma's objects.
type kumaState struct {
	compiled atomic.Pointer[kuma.Mesh]
	domains  []string // the trust domains at the last compilation; owned by publish
	unsynced int      // how many clusters had not synced then; owned by publish
}

// kumaKinds returns the kinds that Kuma's permissions need besides the built-in ones.
func (s *Settings) kumaKinds() []*registry.Kind {
	if !s.config.Kuma.On() {
		return nil
	}
	return append(slices.Clone(kuma.Kinds), kuma.Selectors)
}

// kumaSelectors returns a valid file's Services as objects of the kind kuma.Selectors. The registry itself decodes each
// document as only one kind.
func (s *Settings) kumaSelectors(docs []yamldoc.Document) (all []*registry.Object) {
	if !s.config.Kuma.On() {
		return nil
	}
	for _, d := range docs {
		if d.Kind == "Service" && d.Group() == "" {
			all = append(all, registry.Decode(registry.Files, kuma.Selectors, d.JSON, s.fileNamespace()))
		}
	}
	return all
}

// kumaReady reports whether a view has the objects that it inherits from other clusters: either all clusters have
// synced, or the wait for them is over and their objects were restored from GoodFile. Isolated clusters need no
// restored objects.
func (c *Controller) kumaReady() bool {
	if c.kumaWatch == nil || c.top.registry.Synced() {
		return true
	}
	waited := !time.Now().Before(c.top.waitUntil)
	return waited && (c.env.Isolated || c.top.restored.Load())
}

// publishKuma adds the external destinations to an update, if the changes may affect them.
func (c *Controller) publishKuma(changes registry.Changes, next map[string]*mesh.Resource) {
	config := c.settings.config.Kuma
	before := c.kuma.compiled.Load()
	if !config.On() {
		return
	}
	in := kuma.Input{Config: config, TrustDomains: c.trustDomains()}
	if c.kumaWatch != nil {
		in.Cluster = c.cluster
		in.Isolated = c.env.Isolated
		changes = c.kumaWatch.Take()
	}
	all := c.top.registry
	unsynced := len(all.Unsynced())
	sameSettings := before != nil && slices.Equal(in.TrustDomains, c.kuma.domains) && unsynced == c.kuma.unsynced
	podsChanged := before != nil && before.UsesWorkloads && changes.Has(registry.Pods)
	egressChanged := config.Egress != "" && changes.Services[config.EgressName()]
	if sameSettings && !podsChanged && !egressChanged && !changes.Has(c.settings.kumaKinds()...) {
		return
	}
	for _, kind := range kuma.Kinds {
		in.Objects = slices.Concat(in.Objects, all.Restored(kind), all.List(kind)) // in this order, none is missed
	}
	for _, o := range all.List(kuma.Selectors) {
		scoped := *o
		scoped.Cluster = c.scopeOf(o.Cluster)
		in.Objects = append(in.Objects, &scoped)
	}
	in.Zones = collect.Map(c.settings.config.Clusters, func(one ClusterConfig) string { return one.Name })
	in.Workloads = c.top.kumaWorkloads()
	if config.Egress != "" {
		in.Egress = c.top.egress(config.EgressName())
	}
	compiled := kuma.Compile(in)
	if before != nil {
		for _, d := range before.Destinations {
			next[d.Name] = nil
		}
	}
	for _, d := range compiled.Destinations {
		next[d.Name] = &mesh.Resource{Destination: d}
	}
	c.kuma.domains = in.TrustDomains
	c.kuma.unsynced = unsynced
	c.kuma.compiled.Store(compiled)
}

// MigrationBreaks describes Kuma's permissions whose decisions a migration would change. c may be nil.
func MigrationBreaks(c *Controller, to string) (all []string) {
	if c == nil || !c.settings.config.Kuma.On() {
		return nil
	}
	for _, v := range c.serving() {
		compiled := v.kuma.compiled.Load()
		if compiled == nil {
			return []string{"Kuma's permissions cannot be checked, because their sources have not synced"}
		}
		all = append(all, compiled.MigrationBreaks(to)...)
	}
	return all
}

// egress describes the egress behind the first port of a Service.
func (c *Controller) egress(name registry.Name) *mesh.Egress {
	out := &mesh.Egress{Namespace: name.Namespace, ServiceAccount: name.Name}
	for _, in := range c.registry.Service(name) {
		if len(in.Ports) == 0 {
			continue
		}
		out.Port = cmp.Or(out.Port, in.Ports[0].Target)
		for _, e := range in.Endpoints {
			port := e.Port(in.Ports[0])
			out.Port = cmp.Or(out.Port, port)
			if e.Ready && port != 0 {
				out.Endpoints = append(out.Endpoints,
					mesh.Endpoint{Address: e.Address.String(), Port: port, Cluster: c.scopeOf(in.Cluster)})
			}
		}
	}
	out.Endpoints = distinct(out.Endpoints)
	return out
}

// kumaWorkloads returns the pods, named after their controllers. Pods in files all count as having a proxy.
func (c *Controller) kumaWorkloads() (all []kuma.Workload) {
	for _, o := range c.registry.List(registry.Pods) {
		pod := o.Value.(*registry.Pod)
		all = append(all, kuma.Workload{
			Name: o.Namespace + "/" + cmp.Or(pod.OwnerName, o.Name.Name),
			Client: mesh.Client{Cluster: o.Cluster, Namespace: o.Namespace, ServiceAccount: pod.Account,
				Labels: o.Labels},
			Aliases:   []string{o.Name.Name, pod.OwnerName},
			Unlabeled: o.Cluster != registry.Files && o.Labels[mesh.ProxyLabel] != mesh.ProxyLabelValue,
		})
	}
	return all
}

// kumaWarnings returns Kuma's part of the mesh's status.
func (c *Controller) kumaWarnings() []string {
	m := c.kuma.compiled.Load()
	if m == nil {
		return nil
	}
	if c.settings.config.Kuma.Mode != kuma.Report { // only then does the summary name workloads
		return m.Overview(c.anyPassthrough()).Summary()
	}
	return m.Status(c.kumaWorkloads(), c.anyPassthrough()).Summary()
}

// GetExternalServices describes who may reach each external service.
func (c *Controller) GetExternalServices(
	ctx context.Context, _ *chanceryv1.GetExternalServicesRequest,
) (*chanceryv1.GetExternalServicesResponse, error) {
	if err := c.admit(ctx); err != nil {
		return nil, err
	}
	m := c.kuma.compiled.Load()
	if !c.settings.config.Kuma.On() {
		return nil, status.Error(codes.FailedPrecondition, "mesh.kuma.mode is off; set it to report or enforce")
	} else if m == nil {
		return nil, status.Error(codes.FailedPrecondition, "the registry has not synced; see `chancery mesh status`")
	}
	s := m.Status(c.kumaWorkloads(), c.anyPassthrough())
	s.Exceptions = c.covered().permissions
	s.Enforced = s.Enforced && len(s.Exceptions.Where(enforcement.Verdict.Gap)) == 0
	data, err := json.Marshal(s)
	return &chanceryv1.GetExternalServicesResponse{Status: data}, err
}
