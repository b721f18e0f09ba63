package policyserver

import (
	"context"
	"time"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/mesh/linkerd/inbound"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/policy/percluster"
)

// LinkerdProxies serves inbound and outbound policies to the Linkerd proxies of one cluster.
type LinkerdProxies struct {
	env          Env
	attachers    *percluster.Attachers
	pods         *pods.Index
	installation *installation
	services     *kube.Watch // set by ServeOutbound
}

// ServeInbound registers InboundServerPolicies. caller authenticates a call, and recheck returns a cheaper function
// that does so again; see inbound.Service.
func (l *LinkerdProxies) ServeInbound(
	r grpc.ServiceRegistrar, caller func(context.Context) (namespace, account string, err error),
	recheck func(context.Context) func() error,
) {
	s := &inbound.Service{
		Policies: l.attachers, Pods: l.pods, Cluster: l.env.Proxies.Name, Settings: *l.env.Linkerd, Caller: caller,
		Recheck: recheck, Ready: l.installation.tried,
	}
	pb.RegisterInboundServerPoliciesServer(r, s)
	l.env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_policy_linkerd_watches", Help: "Ports whose policy a Linkerd proxy is watching.",
	}, func() float64 { return float64(s.Watches()) }))
}

// Problems describes where the config overrides Linkerd's settings, and why those cannot be read if any proxy depends
// on them. ttl is the lifetime of the proxies' certificates.
func (l *LinkerdProxies) Problems(ttl time.Duration) (differences, unread []string) {
	return l.installation.problems(ttl)
}

// failures describes the watch of Services if it has failed for at least minAge, or has not synced.
func (l *LinkerdProxies) failures(minAge time.Duration) []string {
	if l.services == nil {
		return nil
	}
	return watchFailures(l.services, sourceOf(l.env.Proxies.Name)+" (services)", minAge)
}
