package policyserver

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	pb "github.com/linkerd/linkerd2-proxy-api/go/outbound"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/mesh/linkerd/outbound"
)

// ServeOutbound registers OutboundPolicies wherever InboundServerPolicies is served, because a Linkerd proxy has one
// address for both. clusterDomain is the DNS domain of Services, and check authenticates a call; see outbound.Service.
// Call it before Controller.Run.
func (l *LinkerdProxies) ServeOutbound(
	r grpc.ServiceRegistrar, clusterDomain string, check func(context.Context) func() error,
) error {
	cluster := l.env.Proxies
	index := new(outbound.Index)
	api, err := l.env.PodWatch.API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return fmt.Errorf("linkerd: watching the services of cluster %s: %w", cluster.Name, err)
	}
	l.services = api.Watch(kube.Services, serviceWatch(index, l.env.Logger.With("cluster", cluster.Name)))
	pb.RegisterOutboundPoliciesServer(r, &outbound.Service{Index: index, ClusterDomain: clusterDomain, Check: check})
	return nil
}

func serviceWatch(index *outbound.Index, logger *slog.Logger) *kube.Watch {
	reader := kube.Reader[*outbound.Target]{Parse: targetOf, Put: index.Put, Drop: index.Drop, Replace: index.Replace}
	return reader.Attach(&kube.Watch{Logger: logger, Hint: servicesHint})
}

// servicesHint adds the remedy to a missing permission. Proxies wait for it, because they reach an address without a
// Service in plaintext.
func servicesHint(err error) error {
	if !apierrors.IsForbidden(err) {
		return err
	}
	return fmt.Errorf("outbound connections of Linkerd's proxies fail until the server's service account may list "+
		"and watch services (see deploy/kubernetes/linkerd): %w", err)
}

func targetOf(o runtime.Object) *outbound.Target {
	s := o.(*corev1.Service)
	t := &outbound.Target{Namespace: s.Namespace, Name: s.Name, Protocols: map[uint16]outbound.Protocol{}}
	for _, text := range append([]string{s.Spec.ClusterIP}, s.Spec.ClusterIPs...) {
		if a, err := netip.ParseAddr(text); err == nil && !slices.Contains(t.Addresses, a) { // not "None"
			t.Addresses = append(t.Addresses, a)
		}
	}
	for _, p := range s.Spec.Ports {
		if p.Protocol != corev1.ProtocolTCP {
			continue
		}
		t.Protocols[uint16(p.Port)] = outbound.Detect
		if p.AppProtocol != nil {
			t.Protocols[uint16(p.Port)] = outbound.ProtocolOf(*p.AppProtocol)
		}
	}
	return t
}
