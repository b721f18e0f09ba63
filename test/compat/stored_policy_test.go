package compat

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"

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

// policies covers the last valid version of each policy, and the cached keys of a token issuer.
func (u upgrade) policies() {
	old := u.old
	now := u.now
	jwks := old.read("jwks.json")
	var down atomic.Bool
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			http.Error(w, "down", http.StatusServiceUnavailable)
			return
		}
		io.WriteString(w, jwks)
	}))
	defer issuer.Close()
	old.write("policy.yaml", fmt.Sprintf(`apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: paths, namespace: default}
spec: {action: ALLOW, rules: [{to: [{operation: {paths: [/released]}}]}]}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens, namespace: default}
spec: {jwtRules: [{issuer: issuer.test, jwksUri: %q}]}
`, issuer.URL))
	old.configureServer("server", sqlite,
		"policy: {files: [policy.yaml], jwks: {allowHTTP: true, allowNetworks: [127.0.0.1/32]}}")
	checkMeshConfig := u.extend(undoRelease, u.addMeshConfig)
	old.run("authority init" + c)
	server := old.startServer()
	keyID := old.field(jwks, "kid")
	old.awaitFile("policy-objects.json", "/released")
	old.awaitFile("policy-keys.json")
	old.stop(server)
	u.handOver(append(u.addedBy(undoRelease, "policy-mesh.yaml"), "policy-objects.json", "policy-keys.json")...)

	// The agent is new, so all that it gets comes from the server's files.
	down.Store(true)
	now.write("istio.yaml", "{invalid")
	now.replace("policy.yaml", "action: ALLOW, rules: [{to: [{operation: {paths: [/released]}}]}]", "action: INVALID")
	now.configureSidecar("agent", "labels: {}")
	server = now.startServer()
	agent := now.start("agent", "agent", "/readyz")
	now.awaitFile("agent.sock.bundle.policies", "/released", keyID)
	checkMeshConfig()
	now.stop(agent)
	now.stopDespite(server, "istio.yaml")
}

// addMeshConfig covers the last valid version of Istio's mesh config, which is in istio.yaml.
func (u upgrade) addMeshConfig() (verify func()) {
	u.old.write("istio.yaml", "trustDomainAliases: [alias.test]")
	u.old.replace("server.yaml", "policy: {", "policy: {meshConfig: istio.yaml, ")
	return func() { u.now.awaitFile("agent.sock.bundle.policies", "alias.test") }
}

// mesh covers the last valid version of a DestinationRule.
func (u upgrade) mesh() {
	old := u.old
	now := u.now
	old.write("mesh.yaml", `apiVersion: v1
kind: Service
metadata: {name: db, namespace: default}
spec: {clusterIP: 240.0.0.1, ports: [{name: http, port: 80}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: released, namespace: default}
spec: {host: db.default.svc.cluster.local, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}
`)
	old.configureServer("server", sqlite, "mesh: {files: [mesh.yaml]}")
	old.run("authority init" + c)
	server := old.startServer()
	old.awaitFile("mesh-objects.json", "ISTIO_MUTUAL")
	old.stop(server)
	u.handOver("mesh-objects.json")

	now.replace("mesh.yaml", "ISTIO_MUTUAL", "INVALID")
	server = now.startServer()
	now.eventually("the rule stays in effect", func() (string, error) {
		out, _ := now.try("mesh status -o json" + c) // exits with 1 for the invalid rule
		return out, nil
	}, `"released"`, `"lastGood": true`)
	now.stop(server)
}

// linkerd covers the last settings that a server has read from Linkerd's ConfigMap.
func (u upgrade) linkerd() {
	const (
		file    = "policy-objects-linkerd.json"
		explain = "policy explain --from a/b --to default/meshed:8080" + c
	)
	old := u.old
	now := u.now
	api := apiserver.Start(u, "")
	pod := apiserver.NewPod("meshed", "web", "node-1")
	pod.Labels = map[string]string{"linkerd.io/control-plane-ns": "default"}
	pod.Spec.Containers[0].Name = "linkerd-proxy"
	_, err := api.CreatePod(u.Context(), pod)
	check(u.T, err)
	configMaps := api.Client.CoreV1().ConfigMaps("default")
	settings := &corev1.ConfigMap{Data: map[string]string{"values": "proxy: {defaultInboundPolicy: deny}"}}
	settings.Name = "linkerd-config"
	_, err = configMaps.Create(u.Context(), settings, metav1.CreateOptions{})
	check(u.T, err)
	old.write("policy.yaml", "")
	old.configureServer("server", sqlite, fmt.Sprintf(`linkerd: {listen: %q, controlNamespace: default},
  policy: {files: [policy.yaml]}, clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q}]`,
		process.FreeAddr(u), api.Issuer, api.AdminKubeconfig))
	old.run("authority init" + c)
	server := old.startServer()
	old.awaitFile(file, "deny")
	old.stop(server)
	u.handOver(file, "policy-objects.json")

	check(u.T, configMaps.Delete(u.Context(), settings.Name, metav1.DeleteOptions{}))
	server = now.startServer()
	now.eventually("the default policy stays in effect", func() (string, error) {
		out, _ := now.try(explain) // a denial changes the exit code
		return out, nil
	}, "denied")
	now.stop(server)
}
