package meshagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/meshsync/meshclient"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// sidecarPolicies serves the policies of a sidecar's workload.
type sidecarPolicies struct {
	settings *Settings
	labels   *task.Poller[map[string]string] // nil without a labels file
	rules    *Rules                          // nil if the config has no labels
	services []sds.Service
}

var errNoWorkload = errors.New(
	"the agent's config has neither labels nor labelsFile, so the applicable policies are unknown; use " +
		"`labels: {}` for a workload without labels")

// parseWorkload builds the workload that policies select on. Without labels or labelsFile no policies are served,
// because a workload with unknown labels would escape the policies that select it.
func (s *Settings) parseWorkload() (err error) {
	if s.Labels == nil && s.LabelsFile == "" {
		if s.Gateway != nil {
			return errors.New("gateway requires labels or labelsFile; use `labels: {}` if the workload has no labels")
		}
		return nil
	}
	if s.Labels != nil && s.LabelsFile != "" {
		return errors.New("labels and labelsFile are both set; set one")
	}
	host, _ := os.Hostname() // usually the pod's name
	w, err := WorkloadOf(s.id, host)
	if err != nil {
		return fmt.Errorf("labels: %w", err)
	}
	w.Labels = s.Labels
	err = CheckLabels(s.Labels)
	if err != nil {
		return fmt.Errorf("labels: %w", err)
	}
	if s.LabelsFile != "" {
		w.Labels, err = ReadLabels(s.LabelsFile)
		if err != nil {
			return fmt.Errorf("labelsFile: %w", err)
		}
	}
	if g := s.Gateway; g != nil {
		made := policy.Gateway{Name: g.Name, Class: g.Class, Waypoint: g.Waypoint}
		for _, x := range g.Services {
			x.Namespace = cmp.Or(x.Namespace, w.Namespace)
			made.Services = append(made.Services, policy.TargetRef{
				Group: x.Group, Kind: x.Kind, Namespace: x.Namespace, Name: x.Name,
			})
		}
		w.Gateway, err = GatewayOf(made)
		if err != nil {
			return fmt.Errorf("gateway: %w", err)
		}
	}
	s.rules = &w
	return nil
}

// newSidecarPolicies creates the policy services. Cached policies take effect immediately.
func (s *Settings) newSidecarPolicies(c RulesConfig) (_ *sidecarPolicies, err error) {
	p := &sidecarPolicies{settings: s}
	if s.rules != nil {
		p.rules = NewRules(s.Bundle+suffixPolicies, *s.rules, c.Logger)
		c.Metrics.MustRegister(RuleCollectors(func() []*Rules { return []*Rules{p.rules} })...)
	}
	if s.LabelsFile != "" {
		w := *s.rules
		p.labels = pollLabels(s.LabelsFile, w.Labels, c.Logger, func(labels map[string]string) {
			w.Labels = labels
			p.rules.Table.SetWorkload(w)
		})
	}
	p.services, err = ruleServices(p, c)
	return p, err
}

// admit returns an error unless the peer's Unix user may use the socket.
func (s *Settings) admit(p socket.Peer) error {
	if s.allowed(p.UID) {
		return nil
	}
	return &sds.Refused{Reason: "uid_not_allowed", Err: fmt.Errorf("uid %d is not in allowUIDs", p.UID)}
}

// rulesOf returns the policies for a peer.
func (p *sidecarPolicies) rulesOf(peer socket.Peer) (*Rules, error) {
	if err := p.settings.admit(peer); err != nil {
		return nil, err
	}
	if p.rules == nil {
		return nil, errNoWorkload
	}
	return p.rules, nil
}

// client returns the policy subscription for Sync, or nil if no policies are served.
func (p *sidecarPolicies) client() meshclient.Policies {
	if p.rules == nil {
		return nil
	}
	return p.rules.Table
}

// run maintains the policy cache and watches the labels file, until ctx is canceled.
func (p *sidecarPolicies) run(ctx context.Context) error {
	switch {
	case p.rules == nil:
		return nil
	case p.labels == nil:
		return p.rules.Table.Run(ctx)
	}
	return runAll(ctx, p.rules.Table.Run, p.labels.Run)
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
