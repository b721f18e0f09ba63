package meshserver

import (
	"context"
	"maps"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/peers"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/server"
)

// serve adds the mesh's services, listeners and components. The listeners are in the order of the address file.
func (l *layer) serve(env server.ServeEnv, out *server.Services) error {
	maps.Copy(out.ScopeRules, scopeRules)
	if p := l.policies; p != nil {
		admin := policyAdmin{Admin: p.Admin}
		if l.mesh != nil {
			admin.addCheckInput = l.mesh.Findings.AddCheckInput
		}
		out.Policies = admin
		out.Components = append(out.Components, p.Run)
		if webhook := p.Webhook(); webhook != nil {
			out.Listeners = append(out.Listeners, webhook)
		}
	}
	if l.settings.linkerd.Listen != "" {
		if err := l.serveLinkerd(env, out); err != nil {
			return err
		}
	}
	if l.mesh != nil {
		l.serveMesh(env, out)
	} else {
		out.Admin[&chanceryv1.Mesh_ServiceDesc] = noMesh{}
		out.Admin[&adminv1.Traffic_ServiceDesc] = noMesh{}
	}
	l.servePeers(env, out)
	if l.policies != nil {
		l.observeProxies()
	}
	return nil
}

// serveMesh adds the registry's admin services, the injection webhook and the services that configure ztunnel.
func (l *layer) serveMesh(env server.ServeEnv, out *server.Services) {
	m := l.mesh
	var policies meshsync.PolicySource
	var notices func(cluster, namespace, pod string) []enforcement.Notice
	if l.policies != nil {
		policies = l.policies.Subscribe()
		notices = l.policies.Coverage.Notifier()
	}
	out.Admin[&chanceryv1.Mesh_ServiceDesc] = m.Status
	out.Admin[&adminv1.Traffic_ServiceDesc] = m.Traffic(policies.Subscribe, notices)
	out.Components = append(out.Components, m.Run)
	if webhook := m.Injection(); webhook != nil {
		out.Listeners = append(out.Listeners, webhook)
	}
	if m.Ztunnels != nil {
		out.Issuance = append(out.Issuance, m.Ztunnels.Serve(control.ZtunnelEnv{
			Service: env.Issuance, Policies: policies, Linkerd: l.settings.config.Linkerd != nil,
		})...)
	}
}

// serveLinkerd adds the listener for Linkerd proxies.
func (l *layer) serveLinkerd(env server.ServeEnv, out *server.Services) error {
	e, err := l.settings.linkerd.Open(env.Issuance, l.env.Certificate.Current)
	if err != nil {
		return err
	}
	out.Listeners = append(out.Listeners, e)
	out.Frontends = append(out.Frontends, e.Run)
	if l.policies == nil || l.policies.Linkerd == nil {
		return nil
	}
	l.policies.Linkerd.ServeInbound(e.Server, func(ctx context.Context) (string, string, error) {
		p, err := e.Server.PolicyPeer(ctx)
		return p.Namespace, p.ServiceAccount, err
	}, e.Server.Recheck)
	return l.policies.Linkerd.ServeOutbound(e.Server, l.settings.linkerd.ClusterDomain, e.Server.Recheck)
}

// servePeers adds the exchange of global Services with the other CAs of a fleet. A server without such Services also
// answers, because its refusal tells a peer to drop what it has.
func (l *layer) servePeers(env server.ServeEnv, out *server.Services) {
	e := peers.Env{
		Domain: l.env.Domain, Authority: l.env.Authority, Certificate: l.env.Certificate, Endorse: env.Endorse,
		Logger: l.env.Logger,
	}
	if l.mesh != nil {
		e.Group = l.mesh.Global()
	}
	exchange := peers.New(e)
	out.Issuance = append(out.Issuance, exchange.Desc())
	out.Components = append(out.Components, exchange.Run)
	out.Frontends = append(out.Frontends, func(ctx context.Context) error {
		<-ctx.Done()
		exchange.Drain()
		return nil
	})
}

// observeProxies tells the policies which pods and proxies there are.
func (l *layer) observeProxies() {
	var known policyserver.Surroundings
	if l.mesh != nil {
		known = l.mesh.Surroundings()
	}
	known.Pods = map[string]*podwatch.Watch{}
	for _, c := range l.env.Clusters {
		if c.Pods != nil {
			known.Pods[c.Name] = c.Pods
		}
	}
	l.policies.Coverage.Observe(known)
}
