package compat

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const closedPolicy = `apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: closed, namespace: default}
spec: {}
`

// policies covers the last valid version of each policy and of Istio's mesh config, and the cached keys of a token issuer.
func (r recorder) policies() {
	jwks := r.read("jwks.json")
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, jwks) }))
	defer issuer.Close()
	r.write("policy.yaml", fmt.Sprintf(`apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: paths, namespace: default}
spec: {action: ALLOW, rules: [{to: [{operation: {paths: [/released]}}]}]}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens, namespace: default}
spec: {jwtRules: [{issuer: issuer.test, jwksUri: %q}]}
`, issuer.URL))
	r.configureServer("server", sqlite,
		"policy: {meshConfig: istio.yaml, files: [policy.yaml], jwks: {allowHTTP: true, allowNetworks: [127.0.0.1/32]}}")
	r.write("istio.yaml", "trustDomainAliases: [alias.test]")
	r.run("authority init" + c)
	server := r.startServer()
	r.awaitFile("policy-objects.json", "/released")
	r.awaitFile("policy-keys.json")
	r.stop(server)
	r.handOver("policy-mesh.yaml", "policy-objects.json", "policy-keys.json")
}

func (f fixture) policies() {
	// The agent is new and the token issuer is gone, so all that the agent gets comes from the server's files.
	f.stop(f.resume())
	f.write("istio.yaml", "{invalid")
	f.replace("policy.yaml", "action: ALLOW, rules: [{to: [{operation: {paths: [/released]}}]}]", "action: INVALID")
	f.configureSidecar("agent", "labels: {}")
	server := f.startServer()
	agent := f.start("agent", "agent", "/readyz")
	f.awaitFile("agent.sock.bundle.policies", "/released", f.field(f.read("jwks.json"), "kid"))
	if f.since("0.5.0") {
		f.awaitFile("agent.sock.bundle.policies", "alias.test")
	}
	f.stop(agent)
	f.stopDespite(server, "istio.yaml")
}

// mesh covers the last valid version of a DestinationRule.
func (r recorder) mesh() {
	r.write("mesh.yaml", `apiVersion: v1
kind: Service
metadata: {name: db, namespace: default}
spec: {clusterIP: 240.0.0.1, ports: [{name: http, port: 80}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: released, namespace: default}
spec: {host: db.default.svc.cluster.local, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}
`)
	r.configureServer("server", sqlite, "mesh: {files: [mesh.yaml]}")
	r.run("authority init" + c)
	server := r.startServer()
	r.awaitFile("mesh-objects.json", "ISTIO_MUTUAL")
	r.stop(server)
	r.handOver("mesh-objects.json")
}

func (f fixture) mesh() {
	f.replace("mesh.yaml", "ISTIO_MUTUAL", "INVALID")
	server := f.resume()
	f.eventually("the rule stays in effect", func() (string, error) {
		out, _ := f.try("mesh status -o json" + c) // exits with 1 for the invalid rule
		return out, nil
	}, `"released"`, `"lastGood": true`)
	f.stop(server)
}

// linkerd covers the last settings that a server has read from Linkerd's ConfigMap.
func (r recorder) linkerd() {
	const file = "policy-objects-linkerd.json"
	api := apiserver.Start(r, "")
	r.createLinkerdPod(api)
	settings := &corev1.ConfigMap{Data: map[string]string{"values": "proxy: {defaultInboundPolicy: deny}"}}
	settings.Name = "linkerd-config"
	_, err := api.Client.CoreV1().ConfigMaps("default").Create(r.Context(), settings, metav1.CreateOptions{})
	check(r.T, err)
	r.write("policy.yaml", "")
	r.configureServer("server", sqlite, fmt.Sprintf(`linkerd: {listen: %q, controlNamespace: default},
  policy: {files: [policy.yaml]}, clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q}]`,
		process.FreeAddr(r), api.Issuer, api.AdminKubeconfig))
	r.run("authority init" + c)
	server := r.startServer()
	r.awaitFile(file, "deny")
	r.stop(server)
	r.handOver(file, "policy-objects.json")
}

func (f fixture) linkerd() {
	const explain = "policy explain --from a/b --to default/meshed:8080" + c
	f.createLinkerdPod(f.api) // in a cluster without the ConfigMap
	server := f.resume()
	f.eventually("the default policy stays in effect", func() (string, error) {
		out, _ := f.try(explain) // a denial changes the exit code
		return out, nil
	}, "denied")
	f.stop(server)
}

func (s site) createLinkerdPod(api *apiserver.Server) {
	pod := apiserver.NewPod("meshed", "web", "node-1")
	pod.Labels = map[string]string{"linkerd.io/control-plane-ns": "default"}
	pod.Spec.Containers[0].Name = "linkerd-proxy"
	_, err := api.CreatePod(s.Context(), pod)
	check(s.T, err)
}
