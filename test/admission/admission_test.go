package admission

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

var versions = map[string]string{
	"AuthorizationPolicy": "security.istio.io/v1", "PeerAuthentication": "security.istio.io/v1",
	"RequestAuthentication": "security.istio.io/v1", "DestinationRule": "networking.istio.io/v1",
	"Sidecar":      "networking.istio.io/v1alpha3",
	"ServiceEntry": "networking.istio.io/v1", "ExternalService": "kuma.io/v1alpha1",
	"TrafficPermission": "kuma.io/v1alpha1", "MeshTrafficPermission": "kuma.io/v1alpha1",
}

// manifest returns an object with a spec, which further top-level fields may follow.
func manifest(kind, name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, spec: %s}\n", versions[kind], kind, name, spec)
}

// typos has a valid spec of every kind that the chart defines, and a word in it with its misspelling.
var typos = []struct{ kind, spec, right, wrong string }{
	{"AuthorizationPolicy", "{action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]}", "paths", "path"},
	{"PeerAuthentication", "{mtls: {mode: PERMISSIVE}}", "PERMISSIVE", "permissive"},
	{"RequestAuthentication", "{selector: {matchLabels: {app: web}}}", "matchLabels", "matchLabel"},
	{"DestinationRule", "{host: web, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}", "trafficPolicy", "traficPolicy"},
	{"ServiceEntry", "{hosts: [a.example.com], resolution: DNS}", "resolution", "resolutoin"},
	{"ExternalService", "{tags: {kuma.io/service: db}, networking: {address: 'db.example:5432'}}", "address", "adress"},
	{"TrafficPermission", "{sources: [{match: {kuma.io/service: web}}], destinations: [{match: {kuma.io/service: db}}]}",
		"sources", "source"},
	{"MeshTrafficPermission", "{targetRef: {kind: Mesh}, from: [{targetRef: {kind: Mesh}, default: {action: Deny}}]}",
		"action", "acton"},
}

func TestCluster(t *testing.T) {
	k := newWebhookCluster(t)
	var valid, mistyped string
	for _, x := range typos {
		valid += manifest(x.kind, "valid", x.spec)
		mistyped += manifest(x.kind, "typo", strings.Replace(x.spec, x.right, x.wrong, 1))
	}
	// No server answers yet, as right after an install.
	k.Apply(t, strings.ReplaceAll(mistyped, "name: typo", "name: early")+
		virtualServiceCRD+
		manifest("AuthorizationPolicy", "warned", "{action: DENY, rules: [{to: [{operation: {paths: [/a]}}]}]}"))
	k.Kubectl(t, "wait", "--for", "condition=Established", "crd/sidecars.networking.istio.io").Must()
	k.Kubectl(t, "get", "pa,ap,ra,dr,se,we").Must()
	t.Run("misspelled injection labels give warnings", k.testInjectionWarnings)
	others := k.watches(t)
	k.restart(t)
	process.Eventually(t, timeout, "the server watches each kind once", func() error {
		all := k.watches(t)
		for _, resource := range []string{"services", "namespaces", "endpointslices", "serviceentries", "sidecars"} {
			if own := all[resource] - others[resource]; own != 1 {
				return fmt.Errorf("it has %d watches of %s", own, resource)
			}
		}
		return nil
	})

	t.Run("injected pods are admitted", k.testInjection)
	t.Run("injected pods keep their QoS class", k.testQoS)
	t.Run("typos are rejected", func(t *testing.T) {
		process.Eventually(t, timeout, "the API server calls the webhook", func() error {
			first, _, _ := strings.Cut(mistyped, "\n---")
			apply := k.Kubectl(t, "apply", "--dry-run=server", "-f", "-").WithInput(first)
			if _, err := apply.CombinedOutput(); err == nil {
				return errors.New("a typo is admitted")
			}
			return nil
		})
		stray := manifest("PeerAuthentication", "stray", "{}, Spec: {}")
		out, _ := k.Kubectl(t, "apply", "-f", "-").WithInput(mistyped + stray).CombinedOutput()
		lines := strings.Split(out, "\n")
		for _, x := range typos {
			if !slices.ContainsFunc(lines, func(s string) bool {
				return strings.Contains(s, x.kind) && strings.Contains(s, "invalid") && strings.Contains(s, x.wrong)
			}) {
				t.Errorf("%s: no error names %q", x.kind, x.wrong)
			}
		}
		if t.Failed() || strings.Contains(out, " created") || !strings.Contains(out, `unknown field "Spec"`) {
			t.Errorf("kubectl printed:\n%s", out)
		}
		// Istio's API server drops an unknown field for a client that is not strict, such as Helm.
		k.Kubectl(t, "create", "--dry-run=server", "--validate=false", "-f", "-").
			WithInput(manifest("ServiceEntry", "lenient", "{hosts: [a.example.com], extra: 1}")).Must()
		out = k.Apply(t, valid+manifest("AuthorizationPolicy", "custom",
			"{action: CUSTOM, provider: {name: x}, rules: [{}]}"))
		for _, warning := range []string{"Warning: custom: spec.provider.name", "denies only calls to external services"} {
			if !strings.Contains(out, warning) {
				t.Errorf("no warning %q in:\n%s", warning, out)
			}
		}
	})

	t.Run("authors hear what cannot be honored", k.testUnhonored)
	t.Run("only routes that protect a host are reported", k.testVirtualServices)

	events := func(t *testing.T) {
		for _, x := range typos {
			k.awaitEvent(t, x.kind, "early", x.wrong)
		}
		k.awaitEvent(t, "AuthorizationPolicy", "early", "Closed: ")
		k.awaitEvent(t, "AuthorizationPolicy", "warned", "ValidWithWarnings: ")
	}
	t.Run("stored objects get Events", events)

	t.Run("the quota", func(t *testing.T) {
		var large string
		for i := range 4 {
			large += manifest("ServiceEntry", fmt.Sprint("large-", i), "{hosts: [a.example.com], workloadSelector: "+
				"{labels: {a: b}}, ports: [{number: 80, name: "+strings.Repeat("x", 1100_000)+"}]}")
		}
		k.Create(t, large)
		k.awaitStatus(t, "mesh", "default/large-3", true)
		k.awaitEvent(t, "ServiceEntry", "large-3", "quota")
		k.Kubectl(t, "delete", "serviceentry", "large-0").Must()
		k.awaitStatus(t, "mesh", "default/large-3", false)
	})

	t.Run("no object stops a watch or a list", func(t *testing.T) {
		k.Kubectl(t, "delete", "validatingwebhookconfiguration", "chancery-policy").Must()
		k.Kubectl(t, "patch", "crd", "authorizationpolicies.security.istio.io", "destinationrules.networking.istio.io",
			"serviceentries.networking.istio.io", "--type", "json", "-p", `[{"op": "add", "value": true,
			"path": "/spec/versions/0/schema/openAPIV3Schema/x-kubernetes-preserve-unknown-fields"}]`).Must()
		kinds := map[string]string{
			"AuthorizationPolicy": "authorizationpolicies", "DestinationRule": "destinationrules",
			"ServiceEntry": "serviceentries",
		}
		for kind, resource := range kinds {
			for i, stray := range []string{
				`"Metadata": "x"`, `"apiversion": "x/v9"`, `"x": ` + strings.Repeat("[", 9999) + strings.Repeat("]", 9999),
				`"later": true`,
			} {
				body := fmt.Appendf(nil, `{%s, "apiVersion": %q, "kind": %q, "metadata": {"name": "stray-%d"},
					"spec": {"hosts": 1}}`, stray, versions[kind], kind, i)
				process.Eventually(t, timeout, "the CRD keeps unknown fields", func() error {
					_, err := k.Client.RESTClient().Post().AbsPath("/apis", versions[kind], "namespaces/default", resource).
						Param("fieldValidation", "Strict").Body(body).DoRaw(t.Context())
					return err
				})
			}
		}
		for kind := range kinds {
			k.awaitEvent(t, kind, "stray-3", "hosts")
		}
		k.restart(t)
		k.awaitStatus(t, "policy", "default/stray-3", true)
		k.awaitStatus(t, "mesh", "default/stray-3", true)
		k.Create(t, manifest("DestinationRule", "last", "{hosts: 1}"))
		k.awaitEvent(t, "DestinationRule", "last", "hosts")
		events(t) // the restarted server has added none
	})
}

const virtualServiceCRD = `
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: virtualservices.networking.istio.io}
spec:
  group: networking.istio.io
  names: {kind: VirtualService, plural: virtualservices}
  scope: Namespaced
  versions:
  - {name: v1alpha3, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
`

func (k *webhookCluster) testVirtualServices(t *testing.T) {
	for _, port := range []string{"443", "80"} {
		route := "{match: [{port: 80}], route: [{destination: {host: a.test, port: {number: " + port + "}}}]}"
		object := "{apiVersion: networking.istio.io/v1alpha3, kind: VirtualService, metadata: {name: a}, " +
			"spec: {hosts: [a.test], http: [" + route + "]}}"
		applied := k.Apply(t, object)
		checked, _ := k.Admin(t, "policy", "check", "--kubeconfig", k.AdminKubeconfig, "-o", "json").CombinedOutput()
		asWanted := func(out string) bool { return strings.Contains(out, "Chancery does not implement") == (port == "443") }
		if !asWanted(applied) || !asWanted(checked) {
			t.Errorf("a route to port %s gives:\n%s\n%s", port, applied, checked)
		}
		process.Eventually(t, timeout, "the finding follows the route", func() error {
			if out, _ := k.Admin(t, "status", "-o", "json").CombinedOutput(); !asWanted(out) {
				return errors.New(out)
			}
			return nil
		})
	}
}

func (k *webhookCluster) testUnhonored(t *testing.T) {
	objects := manifest("Sidecar", "closed", "{outboundTrafficPolicy: {mode: REGISTRY_ONLY}}") +
		manifest("AuthorizationPolicy", "admin", "{rules: [{to: [{operation: {notHosts: ['*:8443']}}]}]}") +
		manifest("ServiceEntry", "bank", "{hosts: [bank.test], ports: [{name: http, number: 80}]}") +
		manifest("DestinationRule", "bank", "{host: other.test, trafficPolicy: {tls: {mode: SIMPLE}}}") +
		manifest("AuthorizationPolicy", "port", `{action: DENY, selector: {matchLabels: {app: ports}},
 rules: [{to: [{operation: {ports: ["80", "9090"]}}]}]}`) + `---
{apiVersion: v1, kind: Pod, metadata: {name: ports, labels: {app: ports}},
 spec: {serviceAccountName: chancery, containers: [{name: a, image: a, ports: [{containerPort: 9090}]}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: ports}, spec: {selector: {app: ports}, ports: [{port: 80, targetPort: 8080}]}}
`
	objects = strings.ReplaceAll(objects, "networking.istio.io/v1,", "networking.istio.io/v1alpha3,")
	applied := k.Apply(t, objects)
	checked, _ := k.Admin(t, "policy", "check", "--kubeconfig", k.AdminKubeconfig, "-o", "json").CombinedOutput()
	wanted := []string{"enforceRegistryOnly is false", "writing another port", "can serve other namespaces", "refuse plain HTTP"}
	process.Eventually(t, timeout, "the check of the server warns too", func() error {
		out, _ := k.Admin(t, "policy", "check", "-o", "json").CombinedOutput()
		lacks := func(want string) bool { return !strings.Contains(out, want) }
		if slices.ContainsFunc(wanted, lacks) || lacks("listens on port 80;") || !lacks("port 9090") || !lacks("not checked") {
			return errors.New(out)
		}
		return nil
	})
	for _, want := range wanted {
		if !strings.Contains(applied, want) || !strings.Contains(checked, want) || strings.Contains(applied, "ztunnel") {
			t.Errorf("kubectl or the check lacks %q:\n%s\n%s", want, applied, checked)
		}
	}
	k.awaitEvent(t, "Sidecar", "closed", "is not enforced")
	for _, exists := range []bool{true, false} {
		process.Eventually(t, timeout, "the finding follows the Sidecar", func() error {
			out, _ := k.Admin(t, "status", "-o", "json").CombinedOutput()
			blank := strings.Contains(out, "mesh.passthrough on line 11, so true applies") &&
				strings.Contains(out, "policy.pathNormalization on line 9")
			if strings.Contains(out, "Sidecar default/closed") != exists || !blank || strings.Contains(out, "cannot read") {
				return errors.New(out)
			}
			return nil
		})
		k.Kubectl(t, "delete", "--ignore-not-found", "-f", "-").WithInput(objects).Must()
	}
}

func TestWebhookValues(t *testing.T) {
	const crds = "mesh.enabled=true,mesh.installCRDs=true"
	const warned = "networking.istio.io, extensions.istio.io"
	for values, want := range map[string]string{
		"mesh.enabled=true":            warned,
		crds:                           "security.istio.io networking.istio.io " + warned,
		crds + ",policy.webhook=false": "",
		"mesh.enabled=true,mesh.config.kuma.mode=report": warned + " kuma.io",
		"kuma.installCRDs=true":                          "kuma.io",
		"mesh.enabled=true,policy.webhook=true":          "security.istio.io " + warned,
	} {
		manifests := render(t, values)
		if strings.Contains(manifests, `"`+ownsCRDs+`"`) != strings.Contains(values, crds) {
			t.Errorf("%s: %s is wrong", values, ownsCRDs)
		}
		_, hook, _ := strings.Cut(manifests, "kind: ValidatingWebhookConfiguration")
		hook, _, _ = strings.Cut(hook, "\n---")
		hook, _, _ = strings.Cut(hook, "- name: volumes.chancery.dev")
		var groups []string
		for _, rule := range strings.Split(hook, "apiGroups: [")[1:] {
			group, _, _ := strings.Cut(rule, "]")
			groups = append(groups, group)
		}
		if got := strings.Join(groups, " "); got != want {
			t.Errorf("%s: the webhook covers %q, want %q", values, got, want)
		}
	}
}
