package dependents

import (
	"context"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestWhichProxiesHoldAnUpgradeBack(t *testing.T) {
	withImage := func(image string) string {
		return "server: {kubernetesAdmins: {}, mesh: {injection: {pod: {proxyImage: " + image + "}}}}"
	}
	mesh := withImage("a")
	const noMesh, noAdmin, onlyAgents = "server: {kubernetesAdmins: {}}", "server: {mesh: {}}", "agent: {}"
	served := map[string]bool{"shop/web": false}
	refused := map[string]bool{"shop/web": true}
	for name, c := range map[string]struct {
		installed, target string
		answer            map[string]bool
		want              string
	}{
		"an old proxy":                {mesh, mesh, served, "used by shop/web"},
		"an old proxy, a new image":   {mesh, withImage("b"), served, "used by shop/web"},
		"a refused proxy":             {mesh, mesh, refused, "used by shop/web"},
		"a refused proxy's repair":    {mesh, withImage("b"), refused, ""},
		"none, or no server answers":  {mesh, mesh, nil, ""},
		"a first install":             {"{}", mesh, served, ""},
		"the mesh is turned on":       {noMesh, mesh, served, ""},
		"the mesh is turned off":      {mesh, noMesh, served, ""},
		"the servers cannot be asked": {noAdmin, mesh, nil, "used by shop/tagged"},
		"a cluster without servers":   {onlyAgents, onlyAgents, nil, "used by shop/tagged"},
	} {
		u := &Upgrade{AskServers: func(context.Context) map[string]bool { return c.answer }}
		removed := u.outdated(t.Context(), parse[Release](t, c.installed), parse[Release](t, c.target))
		countUser(removed, &pod{Pod: parse[corev1.Pod](t, "{metadata: {namespace: shop, name: tagged}, "+
			"spec: {initContainers: [{name: chancery-proxy, image: 'envoyproxy/envoy:v1.36.4'}]}}")}, false)
		if got := fmt.Sprint(inUse(removed)); !strings.Contains(got, c.want) || (got == "[]") != (c.want == "") {
			t.Errorf("%s: the upgrade removes %s; want %q", name, got, c.want)
		}
	}
	var rollback *Upgrade
	if removed := rollback.outdated(t.Context(), parse[Release](t, noAdmin), parse[Release](t, noAdmin)); removed != nil {
		t.Errorf("a rollback removes %s", removed)
	}
}

func TestOnlyTheTagsOfOldEnvoysInOurContainerCount(t *testing.T) {
	for container, want := range map[string]bool{
		"chancery-proxy envoyproxy/envoy:v1.36.4":                    true,
		"chancery-proxy mirror:5000/envoy:distroless-v1.39-latest":   true,
		"chancery-proxy envoyproxy/envoy-contrib:v1.37.0@sha256:abc": true,
		"chancery-proxy envoyproxy/envoy:v1.40.2":                    false,
		"chancery-proxy envoyproxy/envoy:v1.100.0":                   false,
		"chancery-proxy envoyproxy/envoy:dev":                        false,
		"chancery-proxy envoyproxy/envoy@sha256:abc":                 false,
		"chancery-proxy envoy.example/sidecar:v1.12.0":               false,
		"envoy envoyproxy/envoy:v1.36.4":                             false,
		"istio-proxy istio/proxyv2:1.28.0":                           false,
	} {
		name, image, _ := strings.Cut(container, " ")
		p := pod{Pod: &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: name, Image: image}}}}}
		if got := p.hasOldEnvoyImage(""); got != want {
			t.Errorf("%s is outdated: %v", container, got)
		}
	}
}
