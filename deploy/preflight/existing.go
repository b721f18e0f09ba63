package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The annotations by which Helm knows the owner of an object.
const (
	ownerName      = "meta.helm.sh/release-name"
	ownerNamespace = "meta.helm.sh/release-namespace"
)

// owns reports whether Helm regards an object as part of the planned release.
func (i *Install) owns(o *object) bool {
	return o.Annotations[ownerName] == i.Release && o.Annotations[ownerNamespace] == i.Namespace
}

// kept reports whether an uninstall leaves the object. See chancery.leftBehind in the chart.
func kept(o *object) bool { return o.Annotations["helm.sh/resource-policy"] == "keep" }

// checkRelease looks for another installation, and for namespaces that Helm would refuse to take over.
func checkRelease(ctx context.Context, t target, out *outcome) error {
	role, err := t.metadata(ctx, "/apis/rbac.authorization.k8s.io/v1/clusterroles/chancery-server")
	switch {
	case err != nil:
		return err
	case role == nil || t.owns(role): // a first install, or an upgrade of this release
	case role.Annotations[ownerName] == "":
		out.report(Warning, "Chancery is installed without Helm, so `helm install` would refuse its objects",
			"keep applying manifests (docs/install/gitops.md), or install with --take-ownership "+
				"(docs/install/helm.md)")
	default:
		name := role.Annotations[ownerName]
		namespace := role.Annotations[ownerNamespace]
		out.report(Failed, fmt.Sprintf("the release %s is installed in namespace %s, and a cluster can hold only one",
			name, namespace),
			fmt.Sprintf("upgrade that release (--release %s -n %s), or uninstall it", name, namespace))
	}
	v := &t.Values
	for _, part := range []struct {
		key string
		ownNamespace
	}{{"agent", v.Agent.ownNamespace}, {"backup", v.Backup}} {
		if !part.Enabled || part.Namespace == t.Namespace { // the chart does not create the release's namespace
			continue
		}
		switch namespace, err := t.metadata(ctx, namespacePath(part.Namespace)); {
		case err != nil:
			return err
		case namespace == nil && !part.CreateNamespace:
			out.report(Failed, fmt.Sprintf("namespace %s does not exist", part.Namespace),
				fmt.Sprintf("--set %s.createNamespace=true", part.key))
		case namespace != nil && part.CreateNamespace && !t.owns(namespace) && !kept(namespace):
			out.report(Failed,
				fmt.Sprintf("namespace %s exists, and Helm would refuse to take it over", part.Namespace),
				fmt.Sprintf("--set %s.createNamespace=false", part.key))
		}
	}
	if v.Istio.Enabled {
		if exists, err := t.get(ctx, namespacePath(v.Istio.Namespace), nil); err != nil {
			return err
		} else if !exists {
			out.report(Failed, fmt.Sprintf("istio.namespace %s does not exist", v.Istio.Namespace),
				"kubectl create namespace "+v.Istio.Namespace)
		}
	}
	if role != nil {
		return out.pass("the release %s is installed, and would be upgraded", t.Release)
	}
	return out.pass("no other installation or namespace is in the way")
}

// crds returns the CRDs that the chart would install, by the value that asks for them.
func (v *Values) crds() map[string][]string {
	all := map[string][]string{}
	add := func(value, group string, plurals ...string) {
		for _, plural := range plurals {
			all[value] = append(all[value], plural+"."+group)
		}
	}
	if v.Mesh.Enabled && v.Mesh.InstallCRDs {
		add("mesh.installCRDs", "security.istio.io",
			"authorizationpolicies", "peerauthentications", "requestauthentications")
		add("mesh.installCRDs", "networking.istio.io", "destinationrules", "serviceentries", "sidecars", "workloadentries")
	}
	if v.Linkerd.Enabled && v.Linkerd.InstallCRDs {
		add("linkerd.installCRDs", "policy.linkerd.io", "servers", "authorizationpolicies", "meshtlsauthentications",
			"networkauthentications", "serverauthorizations", "httproutes")
	}
	if v.SPIRE.ClusterSPIFFEIDs.InstallCRD {
		add("spire.clusterSPIFFEIDs.installCRD", "spire.spiffe.io", "clusterspiffeids")
	}
	if v.issuesCertificates() {
		add("certManager.enabled", "chancery.dev", "clusterissuers")
	}
	if v.Kuma.InstallCRDs {
		add("kuma.installCRDs", "kuma.io", "externalservices", "trafficpermissions", "meshtrafficpermissions")
	}
	return all
}

// checkCRDs reports the CRDs that the chart would install but that belong to another installer.
func checkCRDs(ctx context.Context, t target, out *outcome) error {
	wanted := t.Values.crds()
	if len(wanted) == 0 {
		return out.skip("the values install no CRDs")
	}
	for _, value := range slices.Sorted(maps.Keys(wanted)) {
		var unowned []string
		for _, name := range wanted[value] {
			crd, err := t.metadata(ctx, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/"+name)
			if err != nil {
				return err
			}
			// The chart uses another installer's ServiceEntry, Sidecar and WorkloadEntry as they are.
			usedAsItIs := strings.HasSuffix(name, ".networking.istio.io") && !strings.HasPrefix(name, "destinationrules.")
			if crd == nil || t.owns(crd) || usedAsItIs {
				continue
			}
			// An uninstall of this chart leaves its CRDs behind. They do not count as another installer's.
			_, labeled := crd.Labels["chancery.dev/keep"]
			if leftByChart := kept(crd) && (labeled || crd.Annotations[ownerNamespace] == t.Namespace); !leftByChart {
				unowned = append(unowned, name)
			}
		}
		if len(unowned) > 0 {
			out.report(Failed, "another installer owns "+strings.Join(unowned, ", "), "--set "+value+"=false")
		}
	}
	return out.pass("no other installer owns the CRDs")
}
