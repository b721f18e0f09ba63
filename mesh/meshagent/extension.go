package meshagent

import (
	"context"
	"errors"
	"net/netip"
	"path/filepath"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/meshsync/meshclient"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// Extension is the mesh's extension of the agent.
func Extension() agent.ExtensionConfig { return new(Config) }

// settings is a validated Config.
type settings struct {
	Config
	sidecar *policy.Workload // the workload of a sidecar agent; nil without labels, and in the other modes
}

// modePolicies holds the policies of the agent's workloads. It is a *sidecarPolicies, a *nodePolicies or a
// *machinePolicies.
type modePolicies interface {
	rulesSource
	// String returns the /policies page.
	String() string
	// ready returns an error while the agent must not count as ready, for lack of policies.
	ready() error
	// notices describes the fallbacks that are in effect.
	notices() []string
	// describe adds a workload's policies to a report. podUID is for node mode.
	describe(podUID string, _ *adminv1.AgentReport)

	// These are methods of agent.Observer.
	Listed()
	Proxied(_ agent.PodInfo, port uint16) bool
	PinnedIdentity(socket.Peer) (path string, pinned bool)
}

// open builds the mesh's parts of an agent.
func (s settings) open(host agent.Host) (*agent.Parts, error) {
	parts := new(agent.Parts)
	policies, err := s.openPolicies(host, parts)
	if err != nil {
		return nil, err
	}
	watch := new(handshakeWatch)
	beside, err := ruleServices(policies, RulesConfig{
		Explain: s.DenialsNamePolicies, Logger: host.Logger, Metrics: host.Metrics, handshake: watch.record,
		closures: host.Closures,
	})
	if err != nil {
		return nil, err
	}
	destinations := newMeshTable(host.Logger)
	proxies := newADS(host, policies, destinations, beside)
	// The policies come first, because an update is applied in this order.
	parts.Sync = append(parts.Sync, meshclient.MeshResource(destinations))
	parts.Services = []sds.Service{proxies}
	parts.Components = append(parts.Components, func(ctx context.Context) error { proxies.Run(ctx); return nil })
	if node := host.Settings.Node; node != nil && node.CaptureInstaller != "" {
		parts.Components = append(parts.Components, newCaptureRelay(host).run)
	}
	if servesPages(host.Settings) {
		parts.Pages = map[string]func() string{"/policies": policies.String, "/proxies": proxies.String}
	}
	parts.Checks = checks{policies: policies, proxies: proxies, handshakes: watch}
	parts.Observer = observer{policies, watch}
	return parts, nil
}

// openPolicies opens the policies of the agent's mode, and adds their Sync resource and their components to parts.
func (s settings) openPolicies(host agent.Host, parts *agent.Parts) (modePolicies, error) {
	switch config := host.Settings; {
	case config.Node != nil:
		p := newNodePolicies(host.Node, filepath.Join(config.Node.StateDir, policyDir), host.Logger)
		host.Metrics.MustRegister(RuleCollectors(p.rules)...)
		limits.DeclareCapacity(host.Metrics, "agent_policy_bytes", p.budget.usage)
		parts.Sync = append(parts.Sync, meshclient.PolicyResource(p))
		return p, nil
	case config.Machine != nil:
		p := newMachinePolicies(host.Machine, config.Machine.StateDir, host.Logger)
		host.Metrics.MustRegister(RuleCollectors(p.rules)...)
		parts.Sync = append(parts.Sync, meshclient.PolicyResource(p))
		return p, nil
	case s.sidecar == nil && host.Embedded:
		return nil, errors.New("an embedded agent needs an identity and labels")
	case s.sidecar == nil:
		return &sidecarPolicies{agent: host.Sidecar}, nil
	}
	w := *s.sidecar
	if host.Embedded {
		w.Name = w.ServiceAccount // the host's name would not tell its agents apart
	}
	p := newSidecarPolicies(host.Sidecar, w, host.Settings.Bundle+suffixPolicies, s.LabelsFile, host.Logger)
	host.Metrics.MustRegister(RuleCollectors(func() []*Rules { return []*Rules{p.rules} })...)
	parts.Sync = append(parts.Sync, meshclient.PolicyResource(p.rules.Table))
	parts.Components = append(parts.Components, p.rules.Table.Run)
	if p.labels != nil {
		parts.Components = append(parts.Components, p.labels.Run)
	}
	return p, nil
}

// servesPages reports whether the metrics endpoint shows policies and proxies. A node or machine agent does so only on
// a loopback address, because any pod or host could otherwise read about other workloads.
func servesPages(s *agent.Settings) bool {
	addr, err := netip.ParseAddrPort(s.Metrics)
	return (s.Node == nil && s.Machine == nil) || (err == nil && addr.Addr().IsLoopback())
}

// observer is the mesh's agent.Observer.
type observer struct {
	modePolicies
	*handshakeWatch
}
