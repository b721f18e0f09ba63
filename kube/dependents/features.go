package dependents

import (
	"cmp"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file lists the features of a release. For each, it says how to find the feature in a Release, and how to
// recognize a pod that uses it. A feature can have several instances, such as one for each remote cluster. The methods
// of pod that serve as feature.usedBy take the instance, and most ignore it.

// feature is something that a release provides and that workloads may depend on.
type feature struct {
	name   string // followed by the instance, if there are several
	values string // the chart values that turn it on
	// in returns the instances that a release has. A plain switch has one, which is empty.
	in func(*Release) []string
	// usedBy reports whether a pod uses an instance. It is nil if the feature's users are Certificates, or are
	// outside the cluster. In the second case, the feature always counts as in use.
	usedBy func(p *pod, instance string) bool
	// evident is set if a pod's spec proves the use. Otherwise the pod only has the means.
	evident bool
}

const defaultRootNamespace = "istio-system"

// features is ordered from the general to the specific, because an uninstall counts each pod only for the first feature
// that it uses. The columns are name, values, in, usedBy and evident.
var features = []feature{
	{"the servers", "server.enabled", when(func(r *Release) bool { return r.Server != nil }), (*pod).isClient, false},
	{"the node agents", "agent.enabled", when(func(r *Release) bool { return r.Agent != nil }), (*pod).usesAgent, true},
	{"the CSI driver " + spiffeDriver, "spire.csiDriver",
		when(func(r *Release) bool { return r.Agent != nil && r.Agent.SPIFFEDriver }), (*pod).mountsSPIFFE, true},
	{"the socket's name", "spire.socketNames", socketAliases, (*pod).mountsSocket, false},
	{"the proxies' configuration", "mesh.enabled", key("mesh"), (*pod).isMeshed, true},
	{"proxy injection", "mesh.enabled, mesh.injection.enabled", when(func(r *Release) bool { return r.Injects }),
		(*pod).isInjected, true},
	{"the ban on unknown addresses", "mesh.passthrough",
		when(func(r *Release) bool { return at(r.Server, "mesh.passthrough") == false }), (*pod).isMeshed, false},
	{"the enforcement of Kuma's permissions", "mesh.config.kuma.mode",
		when(func(r *Release) bool { return at(r.Server, "mesh.kuma.mode") == "enforce" }), (*pod).isMeshed, false},
	{"the services in files", "mesh.config.files", key("mesh.files"), (*pod).isMeshed, false},
	{"ztunnel's configuration", "mesh.config.ztunnel", key("mesh.ztunnel"), dials("XDS_ADDRESS"), true},
	{"the mesh-wide DestinationRules of namespace", "policy.rootNamespace, mesh.config.rootNamespace",
		rootNamespace("mesh"), (*pod).isMeshed, false},

	{"policies", "policy.enabled", key("policy"), (*pod).isClient, false},
	{"the mesh-wide policies of namespace", "policy.rootNamespace", rootNamespace("policy"), (*pod).isClient, false},
	{"the policies in files", "server.config.policy.files", key("policy.files"), (*pod).isClient, false},
	{"Istio's mesh config", "server.config.policy.meshConfig", key("policy.meshConfig"), (*pod).isClient, false},
	{"external authorizers", "server.config.policy.providers", key("policy.providers"), (*pod).isClient, false},
	{"secure naming", "naming.enabled", key("naming", "mesh"), (*pod).isClient, false},
	{"Linkerd's policies", "linkerd.enabled", key("linkerd"), (*pod).isClient, false},
	{"Linkerd's default policy", "linkerd.config.defaultPolicy", when(func(r *Release) bool {
		return !slices.Contains([]string{"", "all-unauthenticated"}, stringAt(r.Server, "linkerd.defaultPolicy"))
	}), (*pod).isClient, false},

	{"the services for Linkerd's proxies", "linkerd.enabled, linkerd.proxies", key("linkerd.listen"),
		dials(linkerdVariables...), true},
	{"the redirection of Linkerd's proxies", "linkerd.redirect", key("linkerd.proxyEnv"),
		dials(linkerdVariables...), false},
	{"Linkerd's roots", "server.config.publishing.linkerd", key("publishing.linkerd"),
		dials(linkerdVariables...), false},
	{"Istio's roots and istiod's certificate", "istio.enabled", key("publishing.istio", "publishing.configMaps.istio"),
		dials(istioVariables...), true},
	{"the roots in ConfigMap", "server.config.publishing.configMaps.name", rootsMap, (*pod).mountsConfigMap, false},
	{"ClusterTrustBundles", "server.config.publishing.clusterTrustBundle", key("publishing.clusterTrustBundle"),
		projects(func(p *corev1.VolumeProjection) bool { return p.ClusterTrustBundle != nil }), false},
	{"pod certificates", "server.config.signing.podCertificates", key("signing.podCertificates"),
		projects(func(p *corev1.VolumeProjection) bool { return p.PodCertificate != nil }), false},
	{"JWT-SVIDs", "jwt.enabled", key("jwt"), (*pod).isClient, false},
	{"DNS names", "dnsNames.enabled", key("dnsNames.services"),
		func(p *pod, _ string) bool { return p.Labels["chancery.dev/dns-names"] == "true" }, true},
	{"the IDs from ClusterSPIFFEIDs", "spire.clusterSPIFFEIDs.enabled", when(readsSPIFFEIDs),
		(*pod).mountsSocket, false},
	{"federation", "server.config.federation", key("federation"), (*pod).isClient, false},
	{"the siblings' CRLs", "server.config.siblings", key("siblings"), (*pod).isClient, false},
	{"the node agent", "cluster.nodeAgents, istio.enabled", nodeAgents, (*pod).runsAs, false},
	{"the broker", "agent.brokers", brokers, (*pod).runsAs, false},

	{certificatesFeature, "certManager.enabled", when((*Release).issuesCertificates), nil, true},

	{"the issuer for cert-manager in cluster", "certManager.cluster", remoteCertificates, nil, false},
	{"cluster", "remoteClusters", remoteClusters, nil, false},
	{"the Service chancery-external", "server.externalService.type",
		when(func(r *Release) bool { return r.External }), nil, false},
	{"OIDC discovery", "jwt.config.issuer", key("jwt.discovery"), nil, false},
	{"the machines' settings", "server.config.machines", key("machines"), nil, false},
	{"the signer of CertificateSigningRequests", "server.config.signing.csrSigner", key("signing.csrSigner"),
		nil, false},
	{"the bundle endpoint", "server.config.bundleEndpoint", key("bundleEndpoint"), nil, false},
}

// Features names what a release provides.
func (r *Release) Features() (all []string) {
	for _, f := range features {
		for _, instance := range f.in(r) {
			all = append(all, f.title(instance))
		}
	}
	return all
}

func (f *feature) title(instance string) string { return strings.TrimSpace(f.name + " " + instance) }

// when returns a feature.in for a plain switch.
func when(on func(*Release) bool) func(*Release) []string {
	return func(r *Release) []string {
		if on(r) {
			return []string{""}
		}
		return nil
	}
}

// key returns a feature.in for a switch that any of these keys of the servers' config turns on.
func key(paths ...string) func(*Release) []string {
	return when(func(r *Release) bool { return slices.ContainsFunc(paths, r.has) })
}

// rootNamespace returns a feature.in whose instance is the root namespace of a config group. Without the group it
// returns the default namespace, so that turning the group off is not also reported as a change of that namespace.
func rootNamespace(group string) func(*Release) []string {
	return func(r *Release) []string {
		if r.Server == nil {
			return nil
		}
		return []string{cmp.Or(stringAt(r.Server, group+".rootNamespace"), defaultRootNamespace)}
	}
}

// rootsMap returns the name of the ConfigMaps in which the roots are published, if they are.
func rootsMap(r *Release) []string {
	if !r.has("publishing.configMaps") {
		return nil
	}
	return []string{cmp.Or(stringAt(r.Server, "publishing.configMaps.name"), "chancery-roots")}
}

// nodeAgents returns the service accounts of the node agents of the first cluster, which is the servers' own.
func nodeAgents(r *Release) []string {
	if clusters := listAt(r.Server, "clusters"); len(clusters) > 0 {
		return stringsAt(clusters[0], "nodeAgents")
	}
	return nil
}

// remoteClusters returns the names of all clusters but the servers' own.
func remoteClusters(r *Release) (names []string) {
	for i, cluster := range listAt(r.Server, "clusters") {
		if i > 0 {
			names = append(names, stringAt(cluster, "name"))
		}
	}
	return names
}

// brokers returns the agents' brokers as NAMESPACE/ACCOUNT. Their SPIFFE IDs would not do, because those change in a
// migration.
func brokers(r *Release) (accounts []string) {
	if r.Agent == nil {
		return nil
	}
	for _, id := range stringsAt(r.Agent.Config, "broker.ids") {
		if _, account, ok := strings.Cut(id, "/ns/"); ok {
			accounts = append(accounts, strings.Replace(account, "/sa/", "/", 1))
		}
	}
	return accounts
}

// pod is a pod, with the namespace of the release that it may depend on.
type pod struct {
	*corev1.Pod
	release string // the release's namespace
}

// Environment variables with the address of a proxy's CA or policy server.
var (
	istioVariables   = []string{"CA_ADDR", "CA_ADDRESS"}
	linkerdVariables = []string{"LINKERD2_PROXY_IDENTITY_SVC_ADDR", "LINKERD2_PROXY_POLICY_SVC_ADDR"}
)

func (p *pod) isAgent() bool {
	return p.Labels[nameLabel] == agentName && p.Spec.ServiceAccountName == agentName
}

// isOwn reports whether the pod is part of the release.
func (p *pod) isOwn() bool {
	return p.isAgent() || (p.Namespace == p.release && strings.HasPrefix(p.Labels[nameLabel], "chancery"))
}

// isInjected reports whether the pod has Chancery's proxy. It looks for the container, because anyone can copy or
// remove the label that dataplane.OfPod reads.
func (p *pod) isInjected(string) bool {
	return slices.ContainsFunc(p.Spec.InitContainers, func(c corev1.Container) bool {
		return c.Name == "chancery-proxy"
	})
}

// isMeshed reports whether the servers configure the pod's proxy: an injected one, or the user's own Envoy with the
// label for automatic mTLS. Istio's sidecars have that label too, but istiod configures them.
func (p *pod) isMeshed(string) bool {
	labeled := p.Labels["security.istio.io/tlsMode"] == "istio"
	ownEnvoy := labeled && p.hasAgent() && dataplane.OfPod(p.Labels, p.Annotations) != dataplane.Istio
	return ownEnvoy || p.isInjected("")
}

// usesAgent reports whether the pod has a volume of the node agent, through the CSI driver or a hostPath.
func (p *pod) usesAgent(string) bool {
	hostDirs := []string{"/run/chancery", "/run/chancery-broker"}
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		byDriver := v.CSI != nil && v.CSI.Driver == csiDriver
		return byDriver || (v.HostPath != nil && slices.Contains(hostDirs, path.Clean(v.HostPath.Path)))
	})
}

// hasAgent reports whether the pod uses the node agent, or has the token that a sidecar agent needs.
func (p *pod) hasAgent() bool {
	return p.usesAgent("") || projects(func(s *corev1.VolumeProjection) bool {
		return s.ServiceAccountToken != nil && s.ServiceAccountToken.Audience == "chancery"
	})(p, "")
}

// isClient reports whether the pod gets certificates from the release, through an agent or directly.
func (p *pod) isClient(string) bool {
	return p.hasAgent() || dials(istioVariables...)(p, "") || dials(linkerdVariables...)(p, "")
}

// runsAs reports whether the pod has the service account NAMESPACE/NAME.
func (p *pod) runsAs(account string) bool {
	return p.Namespace+"/"+p.Spec.ServiceAccountName == account
}

func (p *pod) mountsConfigMap(name string) bool {
	mounted := func(v corev1.Volume) bool { return v.ConfigMap != nil && v.ConfigMap.Name == name }
	projected := func(s *corev1.VolumeProjection) bool { return s.ConfigMap != nil && s.ConfigMap.Name == name }
	return slices.ContainsFunc(p.Spec.Volumes, mounted) || projects(projected)(p, "")
}

// dials returns a feature.usedBy for the pods in which one of these environment variables names a Service of the
// release, as in chancery.NAMESPACE.svc:8443.
func dials(variables ...string) func(*pod, string) bool {
	return func(p *pod, _ string) bool {
		for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
			for _, e := range c.Env {
				if !slices.Contains(variables, e.Name) {
					continue
				}
				host, _, _ := strings.Cut(strings.TrimPrefix(e.Value, "https://"), ":")
				name := strings.Split(host, ".")
				if len(name) > 1 && strings.HasPrefix(name[0], "chancery") && name[1] == p.release {
					return true
				}
			}
		}
		return false
	}
}

// projects returns a feature.usedBy for the pods with a projected volume that has a matching source.
func projects(match func(*corev1.VolumeProjection) bool) func(*pod, string) bool {
	return func(p *pod, _ string) bool {
		return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
			return v.Projected != nil &&
				slices.ContainsFunc(v.Projected.Sources, func(s corev1.VolumeProjection) bool { return match(&s) })
		})
	}
}
