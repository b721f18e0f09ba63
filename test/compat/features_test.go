package compat

import (
	"encoding/json"
	"fmt"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// featurePolicies has objects of each kind. Only the RequestAuthentication has a selector.
const featurePolicies = `
{apiVersion: security.istio.io/v1, kind: RequestAuthentication, metadata: {name: tokens, namespace: default},
 spec: {selector: {matchLabels: {app: web}}, jwtRules: [{issuer: issuer.test, presence: OPTIONAL}]}}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: open, namespace: default},
 spec: {rules: [{to: [{operation: {paths: ["/*"]}}]}]}}
---
{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: mode, namespace: default},
 spec: {mtls: {mode: PERMISSIVE}}}
`

// The release must never enforce a policy without a feature that it lacks: not beside this tree, and not from the files
// that this tree leaves behind.
func TestTheReleaseDeniesWhatNeedsANewPolicyFeature(t *testing.T) {
	t.Parallel()
	old, now := newSite(t)
	now.write("policy.yaml", featurePolicies)
	now.configureServer("server", sqlite, "policy: {files: [policy.yaml]}")
	old.run("authority init" + c)
	server := now.startServer()
	now.configureSidecar("released", "labels: {app: web}")
	now.configureSidecar("other", "labels: {app: db}")
	now.configureSidecar("current", "labels: {app: web}")
	old.start("agent", "released", "/readyz")
	old.start("agent", "other", "/readyz")
	current := now.start("agent", "current", "/readyz")
	now.awaitAnswer("released", "OK")
	now.awaitAnswer("current", "OK")
	now.equal("a set without features, as each version encodes it", now.cachedSet("current"), now.cachedSet("released"))

	now.replace("policy.yaml", "OPTIONAL", "REQUIRED")
	now.awaitAnswer("current", "Unauthorized")
	now.awaitAnswer("released", "Forbidden")
	now.awaitAnswer("other", "OK")
	for _, s := range []site{now, old} {
		s.eventually("status names the remedy", func() (string, error) {
			out, _ := s.try("status -o json" + c) // exits with an error for a critical finding
			return out, nil
		}, "policy.rejected", "1 workload has", "lacks the policy feature required-jwt; upgrade the agent")
	}

	now.awaitFile("policy-objects.json", "REQUIRED")
	now.stop(current, server)
	now.contains("the cached set", now.cachedSet("current"), "required-jwt")
	old.start("agent", "current", "/healthz")
	old.awaitAnswer("current", "Forbidden")
	old.startServer()
	old.awaitFile("current.sock.bundle.policies", "REQUIRED is not supported")
	old.awaitAnswer("current", "Forbidden")

	old.replace("policy.yaml", "REQUIRED", "OPTIONAL")
	old.awaitAnswer("current", "OK")
	old.awaitAnswer("released", "OK")
}

// cachedSet returns the policy set that an agent has stored.
func (s site) cachedSet(agent string) string {
	s.Helper()
	name := agent + ".sock.bundle.policies"
	s.awaitFile(name, "issuer.test")
	var file struct{ Set json.RawMessage }
	check(s.T, json.Unmarshal([]byte(s.read(name)), &file))
	return string(file.Set)
}

// awaitAnswer waits until an agent's ext_authz service gives a plaintext request without a token this HTTP status.
func (s site) awaitAnswer(agent, status string) {
	s.Helper()
	conn, err := grpc.NewClient("unix:"+s.Path(agent+".sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	defer conn.Close()
	peer := &authv3.AttributeContext_Peer{Address: &corev3.Address{Address: &corev3.Address_SocketAddress{
		SocketAddress: &corev3.SocketAddress{
			Address: "127.0.0.1", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 8080},
		},
	}}}
	request := &authv3.CheckRequest{Attributes: &authv3.AttributeContext{
		Source: peer, Destination: peer, Request: &authv3.AttributeContext_Request{
			Http: &authv3.AttributeContext_HttpRequest{Method: "GET", Host: "web", Path: "/"},
		},
	}}
	s.eventually(fmt.Sprintf("agent %s answers %s", agent, status), func() (string, error) {
		answer, err := authv3.NewAuthorizationClient(conn).Check(s.Context(), request)
		if denied := answer.GetDeniedResponse(); denied != nil {
			return denied.GetStatus().GetCode().String(), err
		}
		return "OK", err
	}, status)
}
