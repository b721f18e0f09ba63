package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
)

// police are the policies of the workload, and what serves them.
type police struct {
	settings *Settings
	logger   *slog.Logger
	rules    *Rules // nil: the config has no workload
	services []sds.Service
}

var errNoWorkload = errors.New(
	"the agent's config has neither labels nor labelsFile, so the applicable policies are unknown; use " +
		"`labels: {}` for a workload without labels")

// parseWorkload reads what policies go by.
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
	host, _ := os.Hostname() // the pod's name, as a rule
	w, err := WorkloadOf(s.id, host)
	if err != nil {
		return fmt.Errorf("labels: %w", err)
	}
	if w.Labels, err = s.Labels, CheckLabels(s.Labels); err != nil {
		return fmt.Errorf("labels: %w", err)
	}
	if s.LabelsFile != "" {
		if w.Labels, err = ReadLabels(s.LabelsFile); err != nil {
			return fmt.Errorf("labelsFile: %w", err)
		}
	}
	if g := s.Gateway; g != nil {
		made := policy.Gateway{Name: g.Name, Class: g.Class, Waypoint: g.Waypoint}
		for _, x := range g.Services {
			if x.Namespace == "" {
				x.Namespace = w.Namespace
			}
			made.Services = append(made.Services, policy.TargetRef{Group: x.Group, Kind: x.Kind, Namespace: x.Namespace, Name: x.Name})
		}
		if w.Gateway, err = GatewayOf(made); err != nil {
			return fmt.Errorf("gateway: %w", err)
		}
	}
	s.rules = &w
	return nil
}

// police returns what serves the workload's policies. What was kept counts at once.
func (s *Settings) police(reg prometheus.Registerer, logger *slog.Logger) (_ *police, err error) {
	p := &police{settings: s, logger: logger}
	if s.rules != nil {
		p.rules = NewRules(s.Bundle+endPolicies, *s.rules, logger)
		reg.MustRegister(RuleCollectors(func() []*Rules { return []*Rules{p.rules} })...)
	}
	p.services, err = RuleServices(RulesConfig{Of: p.of, Tell: s.DenialsNamePolicies, Logger: logger, Metrics: reg})
	return p, err
}

// admit says whether somebody is served by the socket.
func (s *Settings) admit(p sds.Peer) error {
	if s.allowed(p.UID) {
		return nil
	}
	return &sds.Refused{Reason: "uid_not_allowed", Err: fmt.Errorf("uid %d is not in allowUIDs", p.UID)}
}

// of returns whose policies somebody gets.
func (p *police) of(peer sds.Peer) (*Rules, error) {
	if err := p.settings.admit(peer); err != nil {
		return nil, err
	}
	if p.rules == nil {
		return nil, errNoWorkload
	}
	return p.rules, nil
}

// client is what asks servers; nil where there is nothing to ask.
func (p *police) client() client.Policies {
	if p.rules == nil {
		return nil
	}
	return p.rules.Table
}

// run keeps what is known, and the workload's labels, until ctx ends.
func (p *police) run(ctx context.Context) error {
	if p.rules == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.rules.Table.Run(ctx) })
	if file := p.settings.LabelsFile; file != "" {
		g.Go(func() error {
			w := *p.settings.rules
			return WatchLabels(ctx, file, w.Labels, p.logger, func(labels map[string]string) {
				w.Labels = labels
				p.rules.Table.SetWorkload(w)
			})
		})
	}
	return g.Wait()
}

// ready returns nil if it is known which policies count, or there are none to serve.
func (p *police) ready() error {
	if p.rules == nil {
		return nil
	}
	return p.rules.Ready()
}

// String says which policies count and who enforces them, for people.
func (p *police) String() string {
	if p.rules == nil {
		return "No policies are served: " + errNoWorkload.Error() + "."
	}
	return p.rules.String()
}
