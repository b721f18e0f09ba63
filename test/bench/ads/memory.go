package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const serviceYAML = `---
{apiVersion: v1, kind: Service, spec: {clusterIP: %[3]s, ports: [{name: http, port: 80}]},
 metadata: {namespace: %[1]s, name: %[2]s, annotations: {alpha.istio.io/kubernetes-serviceaccounts: %[5]s}}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {namespace: %[1]s, name: %[2]s,
   labels: {kubernetes.io/service-name: %[2]s, security.istio.io/tlsMode: istio}},
 endpoints: [{addresses: [%[4]s]}]}
`

// The workload of the agent.
const namespace, account = "bench", "app"

// startMesh runs a real server with the objects and the mesh's settings, and a sidecar agent.
func startMesh(ctx context.Context, parent, objects string, settings ...string) (agent *parts.Process, socket string, stop func()) {
	return startMeshOf(ctx, parts.Must(parts.Binary(ctx, parent)), parent, objects, settings...)
}

func startMeshOf(
	ctx context.Context, binary, parent, objects string, settings ...string,
) (agent *parts.Process, socket string, stop func()) {
	dir := parts.Must(os.MkdirTemp(parent, ""))
	parts.Check(os.Chmod(dir, 0o755)) // Envoy runs as another user
	write := func(name, text string) string {
		parts.Check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	write("services.yaml", objects)
	write("mode.yaml", `{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
  metadata: {name: default, namespace: istio-system}, spec: {mtls: {mode: STRICT}}}`)
	workload := parts.Must(parts.Must(parts.NewTokens(filepath.Join(dir, "jwks.json"))).Pod(namespace, account, "a", "a"))
	write("token", workload.Token)
	listen := fmt.Sprint("127.0.0.1:", parts.Must(process.FreePort()))
	serverConfig := write("server.yaml", fmt.Sprintf(`{trustDomain: %s, listen: %q, metrics: "127.0.0.1:0",
  state: {sqlite: state.db}, auditLog: audit.jsonl, mesh: {files: [services.yaml], %s}, policy: {files: [mode.yaml]},
  clusters: [{name: %s, issuer: %q, audiences: [%s], jwksFile: jwks.json, tokenReview: never}]}`,
		parts.TrustDomain, listen, strings.Join(settings, ", "), parts.ClusterName, parts.TokenIssuer, parts.TokenAudience))
	agentConfig := write("agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, identity: %q, labels: {},
  tokenFile: token, socket: agent.sock, allowUIDs: [%d], metrics: "127.0.0.1:0"}`,
		listen, workload.ID, capture.ProxyUID))
	socket = filepath.Join(dir, "agent.sock")
	parts.Check(parts.MakeAuthority(ctx, binary, serverConfig))
	server := parts.Must(parts.Start(ctx, dir, binary, "server", "-c", serverConfig))
	agent = parts.Must(parts.Start(ctx, dir, binary, "agent", "-c", agentConfig))
	parts.Check(agent.WaitFor(ctx, "the socket", func() bool { _, err := os.Stat(socket); return err == nil }))
	parts.Check(server.Ended())
	return agent, socket, func() { agent.Stop(); server.Stop() }
}

// measureAgent runs a real server and agent, whose proxies all connect at once, open every stream that an Envoy does,
// and get the called services. The agent is a sidecar, because a node agent identifies pods by cgroup; test/bench/node has the
// memory of their identities.
func measureAgent(ctx context.Context, dir string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	var objects strings.Builder
	for i := range *services {
		ns, service, _ := strings.Cut(name(i), "/")
		fmt.Fprintf(&objects, serviceYAML, ns, service, ip(240, i+1),
			strings.Join(addresses(i, 0), "]}, {addresses: ["), service)
	}
	agent, socket, stop := startMesh(ctx, dir, objects.String())
	defer stop()

	connect(ctx, socket).subscribe(ctx)
	one := parts.Must(parts.ReadMemory(agent.PID())).Private
	var wg sync.WaitGroup
	began := time.Now()
	for range *pods {
		wg.Go(func() { connect(ctx, socket).subscribe(ctx) })
	}
	done := make(chan struct{})
	peak := 0.0
	go func() { wg.Wait(); close(done) }()
	for running := true; running; {
		select {
		case <-done:
			running = false
		case <-time.After(20 * time.Millisecond):
		}
		peak = max(peak, parts.Must(parts.ReadMemory(agent.PID())).Private)
	}
	fmt.Printf("agent with %d proxies: ready in %.1f s; peak private memory %.0f MB (target 150), with one %.0f MB\n",
		*pods, time.Since(began).Seconds(), peak, one)
}

// subscribe opens a proxy's SDS and ECDS streams, and fetches its configuration.
func (p *proxy) subscribe(ctx context.Context) {
	type stream interface {
		Send(*discoveryv3.DiscoveryRequest) error
		Recv() (*discoveryv3.DiscoveryResponse, error)
	}
	get := func(s stream, message, name string) {
		r := &discoveryv3.DiscoveryRequest{
			TypeUrl: "type.googleapis.com/envoy." + message, ResourceNames: []string{name},
		}
		parts.Check(s.Send(r))
		answer := parts.Must(s.Recv())
		r.VersionInfo = answer.VersionInfo
		r.ResponseNonce = answer.Nonce
		parts.Check(s.Send(r))
	}
	for _, name := range []string{"default", "ROOTCA"} {
		get(parts.Must(secretv3.NewSecretDiscoveryServiceClient(p.conn).StreamSecrets(ctx)),
			"extensions.transport_sockets.tls.v3.Secret", name)
	}
	for name := range parts.Must(envoy.Idle().ECDS()) {
		get(parts.Must(extensionv3.NewExtensionConfigDiscoveryServiceClient(p.conn).StreamExtensionConfigs(ctx)),
			"config.core.v3.TypedExtensionConfig", name)
	}
	p.load()
}
