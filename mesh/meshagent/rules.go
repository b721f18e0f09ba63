package meshagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/ecds"
	"github.com/chancery-project/chancery/mesh/extauthz"
	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/mesh/meshsync/meshclient"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
)

// Rules connects one workload's policies, as received from servers, to the proxies that enforce them.
type Rules struct {
	Table    *meshclient.PolicyTable
	enforced *ecds.Workload
}

// NewRules returns the Rules of a workload. Policies cached in file take effect immediately.
func NewRules(file string, w policy.Workload, logger *slog.Logger) *Rules {
	r := &Rules{enforced: ecds.NewWorkload(logger)}
	r.Table = meshclient.OpenPolicies(meshclient.PolicyConfig{
		File: file, Workload: w, Enforcer: r, Logger: logger,
	})
	return r
}

// Enforce passes a set of policies to the proxies.
func (r *Rules) Enforce(s *policy.Set) (uint64, error) { return r.enforced.Enforce(s) }

// State reports which policies the proxies have acknowledged or rejected.
func (r *Rules) State() (meshclient.PolicyState, <-chan struct{}) {
	is, changed := r.enforced.State()
	s := meshclient.PolicyState{Taken: is.Taken, Consumers: is.Consumers}
	for _, x := range is.Rejections {
		s.Rejections = append(s.Rejections, &chanceryv1.PolicyRejection{
			Resource: x.Resource, Consumer: x.Consumer, Why: x.Why,
		})
	}
	return s, changed
}

// rulesSource finds the policies that a peer enforces. An error refuses the peer.
type rulesSource interface {
	rulesOf(socket.Peer) (*Rules, error)
}

// RulesConfig configures ruleServices.
type RulesConfig struct {
	Explain bool // ext_authz denials name the policy
	Logger  *slog.Logger
	Metrics prometheus.Registerer

	handshake func(socket.Peer, handshakes.Handshake) // optional
	closures  *closures.Tracker                       // optional
}

// ruleServices returns the ECDS and ext_authz services.
func ruleServices(source rulesSource, c RulesConfig) ([]ads.Service, error) {
	of := func(p socket.Peer) (*ecds.Workload, error) {
		r, err := source.rulesOf(p)
		if err != nil {
			return nil, err
		}
		return r.enforced, nil
	}
	filters, err := ecds.New(ecds.Config{
		Attest: func(_ context.Context, p socket.Peer) (*ecds.Workload, error) { return of(p) }, Logger: c.Logger,
		Metrics: c.Metrics, Handshake: c.handshake, Closures: c.closures,
	})
	if err != nil {
		return nil, err
	}
	checks := extauthz.New(extauthz.Config{
		Policies: func(_ context.Context, p socket.Peer) (*policy.Effective, error) {
			w, err := of(p)
			if err != nil {
				return nil, err
			}
			return w.Effective(), nil
		},
		Explain: c.Explain, Logger: c.Logger, Metrics: c.Metrics,
	})
	return []ads.Service{filters, checks}, nil
}

// Ready returns nil once the workload's policies are known.
func (r *Rules) Ready() error {
	if r.Table.Status().Set == nil {
		return errors.New("no policies received from a server yet: proxies are configured to deny all traffic")
	}
	return nil
}

// String describes the policies in effect and their consumers, for the /policies page.
func (r *Rules) String() string {
	var b strings.Builder
	s := r.Table.Status()
	fmt.Fprintf(&b, "workload %s, account %s, %s\n", s.Workload, s.Workload.ServiceAccount,
		text.Count(len(s.Workload.Labels), "label"))
	switch {
	case s.Set == nil:
		b.WriteString("no policies received: all traffic is denied\n")
	case s.FromCurrentServer:
		fmt.Fprintf(&b, "policies from the server, generation %d, mTLS %s\n", s.Set.Generation, s.Set.Peer.Mode)
	default:
		fmt.Fprintf(&b, "cached policies, mTLS %s; not currently confirmed by a server\n", s.Set.Peer.Mode)
	}
	if s.Set != nil {
		for _, a := range s.Set.Authorizations {
			fmt.Fprintf(&b, "%s %s\n", a.Action, a.Ref)
		}
		for _, a := range s.Set.Requests {
			fmt.Fprintf(&b, "%s\n", a.Ref)
		}
	}
	if s.Refused != nil {
		fmt.Fprintf(&b, "refused, generation %d: %s\n", s.Refused.Generation, s.Refused.Why)
	}
	fmt.Fprintf(&b, "consumers %d\n", s.State.Consumers)
	for _, x := range s.State.Rejections {
		fmt.Fprintf(&b, "rejected by %s, %s: %s\n", x.GetConsumer(), x.GetResource(), x.GetWhy())
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// RuleCollectors returns collectors for the policy state of the workloads that all returns.
func RuleCollectors(all func() []*Rules) []prometheus.Collector {
	gauge := func(name, help string, read func(meshclient.PolicyStatus) int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "chancery_agent_policy_" + name, Help: help},
			func() float64 {
				n := collect.Sum(all(), func(r *Rules) int { return read(r.Table.Status()) })
				return float64(n)
			})
	}
	is := func(b bool) int {
		if b {
			return 1
		}
		return 0
	}
	return []prometheus.Collector{
		gauge("unknown", "Workloads for which no policies have been received; all their traffic is denied.",
			func(s meshclient.PolicyStatus) int { return is(s.Set == nil) }),
		gauge("unconfirmed", "Workloads that use cached policies that the connected server has not confirmed.",
			func(s meshclient.PolicyStatus) int { return is(s.Set != nil && !s.FromCurrentServer) }),
		gauge("refused",
			"Workloads whose latest policy update the agent rejected; the previous policies remain in effect.",
			func(s meshclient.PolicyStatus) int { return is(s.Refused != nil) }),
		gauge("older",
			"Workloads whose latest policy update the agent rejected because it is older than one from another "+
				"server.", func(s meshclient.PolicyStatus) int { return is(s.Older) }),
		gauge("consumers", "Processes that subscribe to policy filters over ECDS.",
			func(s meshclient.PolicyStatus) int { return s.State.Consumers }),
		gauge("rejections",
			"Filters of the current policies that a proxy has rejected, counting at most 5 per workload.",
			func(s meshclient.PolicyStatus) int { return len(s.State.Rejections) }),
	}
}

func (r *Rules) describe() *adminv1.AgentPolicies {
	asked, _ := r.Table.Subscriptions()
	s := r.Table.Status()
	w := asked[0]
	out := &adminv1.AgentPolicies{
		Known: s.Set != nil, Confirmed: s.FromCurrentServer, Proxies: w.GetConsumers(), Acknowledged: w.GetAcknowledged(),
	}
	if s.Set != nil {
		out.Generation = s.Set.Generation
	}
	for _, x := range w.GetRejections() {
		out.Rejections = append(out.Rejections, &adminv1.ProxyRejection{
			Resource: x.GetResource(), Message: x.GetWhy(), By: x.GetConsumer(),
		})
	}
	return out
}
