package policyserver

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

const (
	maxWaypoints = 1000
	// unlistedWaypoint names the DENY policy of a waypoint that claims Services it may not serve. No Kubernetes object
	// can have this name.
	unlistedWaypoint = "chancery:unlisted-waypoint"
)

func (p *Settings) checkWaypoints() error {
	if n := len(p.config.Waypoints); n > maxWaypoints {
		return fmt.Errorf(".waypoints: %d entries; the limit is %d", n, maxWaypoints)
	}
	for i, w := range p.config.Waypoints {
		if naming.CheckName(w.ServiceAccount) != nil || strings.Contains(w.ServiceAccount, "*") {
			return fmt.Errorf(".waypoints[%d].serviceAccount: %.80q must be NAMESPACE/NAME", i, w.ServiceAccount)
		}
		if len(w.Namespaces) == 0 {
			return fmt.Errorf(".waypoints[%d].namespaces is empty; list the namespaces that the waypoint serves", i)
		}
		for _, n := range w.Namespaces {
			if !isNamespace(n) {
				return fmt.Errorf(".waypoints[%d].namespaces: %.80q is not a valid namespace name", i, n)
			}
		}
	}
	return nil
}

// unlistedNamespace returns a namespace whose Services a workload claims without the config's permission, or "".
func (p *Settings) unlistedNamespace(w *policy.Workload) string {
	if w.Gateway == nil {
		return ""
	}
	for _, s := range w.Gateway.Services {
		allows := func(c WaypointConfig) bool {
			return c.ServiceAccount == w.Namespace+"/"+w.ServiceAccount && slices.Contains(c.Namespaces, s.Namespace)
		}
		if s.Namespace != "" && s.Namespace != w.Namespace && !slices.ContainsFunc(p.config.Waypoints, allows) {
			return s.Namespace
		}
	}
	return ""
}

// checkingWaypoints keeps follow from giving a workload the policies of another namespace on its agent's claim alone.
// Such a workload gets a set that denies everything: if it got none, it would keep enforcing a cached one.
func (p *Settings) checkingWaypoints(
	logger *slog.Logger, follow func(policy.Workload) meshsync.PolicySubscription,
) func(policy.Workload) meshsync.PolicySubscription {
	warnings := &rate.Sometimes{Interval: time.Minute}
	return func(w policy.Workload) meshsync.PolicySubscription {
		namespace := p.unlistedNamespace(&w)
		if namespace == "" {
			return follow(w)
		}
		warnings.Do(func() {
			logger.Warn("a waypoint claims Services of another namespace, and denies all requests; "+
				"list it in policy.waypoints if it should serve them",
				"service_account", w.Namespace+"/"+w.ServiceAccount, "namespace", fmt.Sprintf("%.63s", namespace))
		})
		claimed := w.Gateway
		unclaimed := *w.Gateway
		unclaimed.Services = nil
		w.Gateway = &unclaimed
		return &closedSubscription{PolicySubscription: follow(w), claimed: claimed}
	}
}

// closedSubscription replaces the authorization of each set with a denial.
type closedSubscription struct {
	meshsync.PolicySubscription
	claimed *policy.Gateway // an agent accepts only a set for the workload that it described

	mu         sync.Mutex  // guards the rest
	of, closed *policy.Set // the last set of the inner subscription, and its replacement
}

// Set returns the workload's set, with a single DENY policy in place of all authorizations and RequestAuthentications.
func (s *closedSubscription) Set() (*policy.Set, uint64, <-chan struct{}) {
	set, generation, changed := s.PolicySubscription.Set()
	if set == nil {
		return nil, generation, changed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if set != s.of {
		closed := *set
		ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: set.Workload.Namespace, Name: unlistedWaypoint}
		closed.Workload.Gateway = s.claimed
		closed.Requests = nil
		closed.Authorizations = []*policy.Authorization{{Ref: ref, Action: policy.Deny, Rules: []policy.Rule{{}}}}
		s.of = set
		s.closed = &closed
	}
	return s.closed, generation, changed
}
