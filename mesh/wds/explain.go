package wds

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds/route"
)

// Explain returns what a pod's ztunnel does with its connections. from is [CLUSTER/]NAMESPACE/POD, and to is
// NAMESPACE/SERVICE[:PORT] or IP:PORT.
func (s *Server) Explain(ctx context.Context, from, to string) (none route.Result, _ error) {
	cluster, pod, err := s.findPod(from)
	if err != nil {
		return none, err
	}
	state, err := s.Published(ctx, cluster)
	if err != nil {
		return none, err
	}
	client := cmp.Or(state.Workloads[PodUID(cluster, pod)], state.Workloads[PodUID(registry.Files, pod)])
	if client == nil {
		return none, status.Errorf(codes.NotFound, "pod %.200s is not published in cluster %s", pod, cluster)
	}
	address, err := netip.ParseAddrPort(to)
	if err != nil {
		if address, err = s.serviceAddress(state, cluster, to); err != nil {
			return none, err
		}
	}
	return state.Route(client, netip.AddrPortFrom(address.Addr().Unmap(), address.Port())), nil
}

// findPod parses [CLUSTER/]NAMESPACE/POD. Without a cluster, it returns the only cluster that there is, or else the
// only one that has the pod.
func (s *Server) findPod(from string) (cluster string, pod registry.Name, _ error) {
	parts := strings.Split(from, "/")
	if len(parts) < 2 || slices.Contains(parts, "") {
		return "", pod, status.Errorf(codes.InvalidArgument, "client %.200q is not [CLUSTER/]NAMESPACE/POD", from)
	}
	n := len(parts) - 2
	cluster = strings.Join(parts[:n], "/")
	pod = registry.Name{Namespace: parts[n], Name: parts[n+1]}
	if cluster != "" {
		if _, known := s.config.Networks[cluster]; !known {
			return "", pod, status.Errorf(codes.NotFound, "cluster %.80q is not in mesh.clusters", cluster)
		}
		return cluster, pod, nil
	}
	clusters := s.config.Registry.Clusters()
	if len(clusters) == 1 {
		return clusters[0], pod, nil
	}
	found := collect.Filter(clusters, func(c string) bool {
		return s.config.Registry.Get(registry.Key{Cluster: c, Kind: registry.Pods, Name: pod}) != nil
	})
	switch {
	case len(found) == 0:
		return "", pod, status.Errorf(codes.NotFound, "no cluster has a pod %.200s", pod)
	case len(found) > 1 || found[0] == registry.Files:
		return "", pod, status.Errorf(codes.InvalidArgument, "pod %s is in several clusters; write CLUSTER/%[1]s", pod)
	}
	return found[0], pod, nil
}

// serviceAddress resolves NAMESPACE/SERVICE[:PORT] to the address that a client in the cluster would dial. The port may
// be left out if the service has only one.
func (s *Server) serviceAddress(state *route.State, cluster, to string) (none netip.AddrPort, _ error) {
	text, digits, hasPort := strings.Cut(to, ":")
	namespace, name, ok := strings.Cut(text, "/")
	port, err := strconv.ParseUint(digits, 10, 16)
	if !ok || (hasPort && (err != nil || port == 0)) {
		return none, status.Errorf(codes.InvalidArgument,
			"destination %.200q is not NAMESPACE/SERVICE[:PORT] or IP:PORT", to)
	}
	service := state.Services[namespace+"/"+name+"."+namespace+".svc."+s.config.ClusterDomain]
	if service == nil {
		return none, status.Errorf(codes.NotFound,
			"service %.200s is not published in cluster %s: it is neither there nor GLOBAL elsewhere", text, cluster)
	}
	if !hasPort {
		if len(service.Ports) != 1 {
			return none, status.Errorf(codes.InvalidArgument, "service %s has %d TCP ports; write %[1]s:PORT", text,
				len(service.Ports))
		}
		port = uint64(service.Ports[0].ServicePort)
	}
	for _, a := range service.Addresses {
		if ip, ok := netip.AddrFromSlice(a.Address); ok && a.Network == s.config.Networks[cluster] {
			return netip.AddrPortFrom(ip, uint16(port)), nil
		}
	}
	return none, status.Errorf(codes.FailedPrecondition,
		"service %s has no address that clients in cluster %s can dial; name a pod's IP:PORT", text, cluster)
}
