package meshwhy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh/callpath"
)

// maxPods limits the pods of a call that are diagnosed: the client, and the first servers.
const maxPods = 4

// ParseCall returns the request for a call from NAMESPACE/POD to [NAMESPACE/]SERVICE[:PORT] or HOST[:PORT]. A name such
// as a.b may be a service or a host, so the request has both readings and the server decides. cluster may be empty.
func ParseCall(from, to, cluster string) (*adminv1.DescribeCallRequest, error) {
	namespace, pod, _ := strings.Cut(from, "/")
	if namespace == "" || pod == "" || strings.Contains(pod, "/") {
		return nil, fmt.Errorf("--from %.80q is not NAMESPACE/POD", from)
	}
	q := &adminv1.DescribeCallRequest{Cluster: cluster, PodNamespace: namespace, Pod: pod}
	name, digits, hasPort := strings.Cut(strings.ToLower(to), ":")
	if host, port, err := net.SplitHostPort(strings.ToLower(to)); err == nil {
		name = host
		digits = port
	}
	port, err := strconv.ParseUint(digits, 10, 16)
	var qualified bool
	q.ServiceNamespace, q.Service, qualified = strings.Cut(name, "/")
	if !qualified {
		q.ServiceNamespace, q.Service = serviceOfHost(name, namespace)
		q.Host = outsideHost(name)
	}
	if _, err := netip.ParseAddr(q.Host); err == nil {
		q.ServiceNamespace = ""
		q.Service = ""
	}
	named := q.ServiceNamespace != "" && q.Service != ""
	badPort := err != nil || port == 0
	if (!named && q.Host == "") || (hasPort && badPort) {
		return nil, fmt.Errorf("--to %.80q is not [NAMESPACE/]SERVICE[:PORT], HOST:PORT or ADDRESS:PORT", to)
	}
	q.Port = uint32(port)
	return q, nil
}

// outsideHost returns the canonical form of an IP address or of a DNS name that may be outside the cluster, or "".
func outsideHost(name string) string {
	if ip, err := netip.ParseAddr(name); err == nil {
		return ip.Unmap().String()
	}
	// Kuma's names, such as web_shop_svc_80.mesh, have underscores.
	name = strings.TrimSuffix(name, ".")
	invalid := len(validation.IsDNS1123Subdomain(strings.ReplaceAll(name, "_", "-"))) > 0
	if invalid || !strings.Contains(name, ".") || strings.Contains(name+".", ".svc.") {
		return ""
	}
	return name
}

// serviceOfHost returns the service that a pod in the namespace from reaches by a host name, or empty strings. It
// accepts SERVICE, SERVICE.NAMESPACE, SERVICE.NAMESPACE.svc[.DOMAIN] and POD.SERVICE.NAMESPACE.svc[.DOMAIN].
func serviceOfHost(host, from string) (namespace, service string) {
	switch labels := strings.Split(strings.TrimSuffix(host, "."), "."); {
	case len(labels) == 1:
		return from, labels[0]
	case len(labels) == 2 || labels[2] == "svc":
		return labels[1], labels[0]
	case len(labels) > 3 && labels[3] == "svc": // a pod of a headless service
		return labels[2], labels[1]
	}
	return "", ""
}

// RunCall asks a server about a call, and all servers about its pods.
func RunCall(ctx context.Context, servers *why.Inspector, c Call) (CallReport, error) {
	f, err := describeCall(ctx, servers, c.Ends)
	if f == nil {
		return CallReport{}, err
	}
	var subjects []*adminv1.InspectWorkloadRequest
	add := func(w callpath.Workload) {
		// Only agents report their state, and only a cluster's pods can be looked up.
		if w.Proxy == callpath.Envoy && w.Cluster != "" && w.Name != "" && len(subjects) < maxPods {
			subjects = append(subjects,
				&adminv1.InspectWorkloadRequest{Cluster: w.Cluster, Namespace: w.Namespace, Pod: w.Name})
		}
	}
	add(f.Client)
	for _, b := range f.Backends {
		add(b.Workload)
	}
	pods, errs := client.Each(subjects, func(q *adminv1.InspectWorkloadRequest) (why.Report, error) {
		return servers.Run(ctx, q)
	})
	for i, err := range errs {
		if err != nil {
			name := "pod " + subjects[i].GetNamespace() + "/" + subjects[i].GetPod()
			pods[i] = why.Report{Subject: name, Verdict: why.Incomplete,
				Summary: name + " was not checked: " + err.Error()}
		}
	}
	return DiagnoseCall(c, f, pods...), ctx.Err()
}

// describeCall returns the facts from the first server that answers. If none does, it returns the first error.
func describeCall(
	ctx context.Context, servers *why.Inspector, q *adminv1.DescribeCallRequest,
) (_ *callpath.Facts, failure error) {
	for _, r := range servers.Replicas.Reached {
		limited, cancel := context.WithTimeout(ctx, why.AskTimeout)
		resp, err := adminv1.NewTrafficClient(r.Conn).DescribeCall(limited, q)
		cancel()
		f := new(callpath.Facts)
		if err = client.Explain(servers.Replicas.Address, err); err == nil {
			if err = json.Unmarshal(resp.GetFacts(), f); err == nil {
				return f, nil
			}
		}
		failure = cmp.Or(failure, err)
	}
	return nil, failure
}
