package meshagent

import (
	"errors"
	"log/slog"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
)

// sidecarPolicies serves the policies of a sidecar's workload.
type sidecarPolicies struct {
	agent  agent.Sidecar
	rules  *Rules                          // nil if the config has no labels
	labels *task.Poller[map[string]string] // nil without a labels file
}

var errNoWorkload = errors.New(
	"the agent's config has neither labels nor labelsFile, so the applicable policies are unknown; use " +
		"`labels: {}` for a workload without labels")

// newSidecarPolicies returns the policies of a workload. Those cached in file take effect immediately. labelsFile may
// be empty.
func newSidecarPolicies(
	sidecar agent.Sidecar, w policy.Workload, file, labelsFile string, logger *slog.Logger,
) *sidecarPolicies {
	p := &sidecarPolicies{agent: sidecar, rules: NewRules(file, w, logger)}
	if labelsFile != "" {
		p.labels = pollLabels(labelsFile, w.Labels, logger, func(labels map[string]string) {
			w.Labels = labels
			p.rules.Table.SetWorkload(w)
		})
	}
	return p
}

// rulesOf returns the policies for a peer.
func (p *sidecarPolicies) rulesOf(peer socket.Peer) (*Rules, error) {
	if err := p.agent.Admit(peer); err != nil {
		return nil, err
	}
	if p.rules == nil {
		return nil, errNoWorkload
	}
	return p.rules, nil
}

// ready returns nil if the policies are known or none are served.
func (p *sidecarPolicies) ready() error {
	if p.rules == nil {
		return nil
	}
	return p.rules.Ready()
}

// String returns the /policies page.
func (p *sidecarPolicies) String() string {
	if p.rules == nil {
		return "No policies are served: " + errNoWorkload.Error() + "."
	}
	return p.rules.String()
}

func (p *sidecarPolicies) notices() []string {
	if p.labels == nil {
		return nil
	}
	if err := p.labels.Failure.Err(); err != nil {
		return []string{syncwire.NoticeFallback + "policies use the labels last read: " + err.Error()}
	}
	return nil
}

func (p *sidecarPolicies) describe(_ string, out *adminv1.AgentReport) {
	if p.rules != nil {
		out.Policies = p.rules.describe()
	}
}

// A sidecar agent has no lists, no pods, and only one identity.

func (*sidecarPolicies) Listed()                                   {}
func (*sidecarPolicies) Proxied(agent.PodInfo, uint16) bool        { return false }
func (*sidecarPolicies) PinnedIdentity(socket.Peer) (string, bool) { return "", false }
