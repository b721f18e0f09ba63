package e2e

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// istioTask has the steps of a task in Istio's documentation, in manifests of our own.
type istioTask struct {
	name string
	// objects are lines of KIND NAME SPEC, in the namespace shop.
	objects string
	// calls are lines of CLIENT URL [HEADER=VALUE] -> ANSWER. The answer is as for get.
	calls string
	// finding is part of what `status` must say. If it is empty, `status` must find no fault with any object.
	finding string
}

const (
	onAPI      = "selector: {matchLabels: {app: api}}, "
	login      = "RequestAuthentication login " + onAPI + "jwtRules: [{issuer: login.test, jwks: 'JWKS'"
	closed     = "Sidecar default outboundTrafficPolicy: {mode: REGISTRY_ONLY}\n"
	webPorts   = "ports: [{name: http, number: 80, protocol: HTTP}, {name: tls, number: 443, protocol: TLS}]"
	payments   = "ServiceEntry pay hosts: [pay.example.com], exportTo: [.], resolution: DNS, "
	startsTLS  = "trafficPolicy: {portLevelSettings: [{port: {number: 80}, tls: {mode: SIMPLE, insecureSkipVerify: true}}]}"
	toGateway  = "route: [{destination: {host: istio-egressgateway.istio-system.svc.cluster.local, port: {number: 443}}}]"
	viaGateway = "VirtualService pay hosts: [pay.example.com], gateways: [mesh, egress], "
)

var istioTasks = []istioTask{
	{name: "automatic mutual TLS", calls: `web API -> web
		legacy POD:8080 -> plain`},
	{name: "mutual TLS migration", objects: "PeerAuthentication default mtls: {mode: STRICT}", calls: `web API -> web
		ledger API -> ledger
		legacy POD:8080 -> closed`},
	{name: "mutual TLS by port", objects: "PeerAuthentication api " + onAPI +
		"mtls: {mode: STRICT}, portLevelMtls: {8080: {mode: DISABLE}}", calls: `web API -> plain
		legacy POD:8080 -> plain
		legacy POD:9000 -> closed`},
	{name: "end-user authentication", objects: login + "}]", calls: `web API -> web
		web API Authorization=TOKEN -> web
		web API Authorization=FORGED -> 401`},
	{name: "claims in headers", objects: login + ", outputClaimToHeaders: [{header: x-user, claim: sub}]}]",
		calls: "web API Authorization=TOKEN -> web ada"},
	{name: "routing by claims", objects: login + "}]\nVirtualService api hosts: [api], " +
		"http: [{match: [{headers: {'@request.auth.claims.groups': {exact: staff}}}], route: [{destination: {host: api}}]}]",
		calls: "web API -> web", finding: "VirtualService"},
	{name: "HTTP authorization", objects: "AuthorizationPolicy allow-nothing \nAuthorizationPolicy api " + onAPI +
		"rules: [{from: [{source: {principals: [DOMAIN/ns/shop/sa/web]}}], to: [{operation: {methods: [GET]}}]}]",
		calls: `web API -> web
		ledger API -> 403`},
	{name: "TCP authorization", objects: "AuthorizationPolicy api " + onAPI +
		"rules: [{to: [{operation: {ports: ['9000']}}], from: [{source: {namespaces: [bank]}}]}]", calls: `ledger TCP -> plain
		web TCP -> closed`},
	{name: "authorization by token", objects: login + "}]\nAuthorizationPolicy api " + onAPI +
		"rules: [{from: [{source: {requestPrincipals: [login.test/ada]}}], " +
		"when: [{key: 'request.auth.claims[groups]', values: [staff]}]}]", calls: `web API Authorization=TOKEN -> web
		web API -> 403`},
	{name: "external authorization", objects: "AuthorizationPolicy api " + onAPI +
		"action: CUSTOM, provider: {name: checker}, rules: [{to: [{operation: {paths: [/headers], ports: ['8080']}}]}]",
		calls: `web APIheaders X-Check=allow -> web
		web APIheaders X-Check=deny -> 403
		web APIother -> web`},
	{name: "explicit deny", objects: "AuthorizationPolicy api " + onAPI + "action: DENY, rules: [{to: [{operation: " +
		"{ports: ['8080']}}], when: [{key: 'request.headers[x-role]', notValues: [admin]}]}]", calls: `web API -> 403
		web API X-Role=admin -> web`},
	{name: "ingress access control", objects: "AuthorizationPolicy edge selector: {matchLabels: {app: edge}}, " +
		"rules: [{from: [{source: {remoteIpBlocks: [198.51.100.0/24]}}]}]",
		calls: `legacy EDGE X-Forwarded-For=198.51.100.7 -> plain
		legacy EDGE X-Forwarded-For=203.0.113.7 -> 403`},
	{name: "trust domain migration", objects: "AuthorizationPolicy api " + onAPI +
		"rules: [{from: [{source: {principals: [old.test/ns/bank/sa/ledger]}}]}]", calls: `ledger API -> ledger
		web API -> 403`},
	{name: "dry run", objects: "AuthorizationPolicy dry-run " + onAPI + "action: DENY, rules: [{}]", calls: "web API -> web"},

	{name: "passthrough", calls: "web http://pay.example.com -> OUTSIDE:80"},
	{name: "blocking by default", objects: closed, calls: `web http://pay.example.com -> 503
		web https://pay.example.com -> closed`},
	{name: "controlled access", objects: closed + payments + webPorts, calls: `web http://pay.example.com -> OUTSIDE:80
		web https://pay.example.com -> OUTSIDE:443 pay.example.com
		web https://eu.wiki.example.com -> closed`},
	{name: "TLS origination", objects: closed + payments + "ports: [{name: http, number: 80, targetPort: 443}]\n" +
		"DestinationRule pay host: pay.example.com, " + startsTLS,
		calls: "web http://pay.example.com -> OUTSIDE:443 pay.example.com"},
	{name: "TLS origination by a route", objects: payments + webPorts + "\nVirtualService pay hosts: [pay.example.com], " +
		"http: [{match: [{port: 80}], route: [{destination: {host: pay.example.com, port: {number: 443}}}]}]",
		finding: "calls to pay.example.com go straight to the port that they dial"},
	{name: "wildcard hosts", objects: closed + "ServiceEntry wiki hosts: ['*.wiki.example.com'], exportTo: [.], " + webPorts,
		calls: `web https://eu.wiki.example.com -> OUTSIDE:443 eu.wiki.example.com
		web https://pay.example.com -> closed`},
	{name: "an egress gateway", objects: payments + webPorts + "\n" + viaGateway +
		"tls: [{match: [{gateways: [mesh], sniHosts: [pay.example.com]}], " + toGateway + "}]",
		finding: "neither an egress gateway nor"},
	{name: "an ExternalName Service", objects: "Service alias type: ExternalName, externalName: pay.example.com, " +
		"ports: [{name: http, port: 80}]", calls: "web http://alias.shop.svc.cluster.local -> OUTSIDE:80"},
	{name: "TLS origination at an egress gateway", objects: payments + webPorts + "\n" + viaGateway +
		"http: [{match: [{gateways: [mesh], port: 80}], " + toGateway + "}]", finding: "neither an egress gateway nor"},
	{name: "an external HTTPS proxy", objects: closed + "ServiceEntry proxy hosts: [proxy.example.com], exportTo: [.], " +
		"addresses: [OUTSIDE/32], ports: [{name: tcp, number: 8080, protocol: TCP}]",
		calls: `web http://proxy.example.com:8080 -> OUTSIDE:8080
		web http://proxy.example.com:5432 -> closed`},
}

// manifests returns the task's policies, and its other objects.
func (task istioTask) manifests() (policies, others string) {
	for line := range strings.Lines(task.objects) {
		words := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 3)
		into := &others
		version := "networking.istio.io/v1"
		switch {
		case words[0] == "Service":
			version = "v1"
		case strings.Contains(words[0], "Auth"):
			into = &policies
			version = "security.istio.io/v1"
		}
		*into += fmt.Sprintf("---\n{apiVersion: %s, kind: %s, spec: {%s}, metadata: {name: %s, namespace: shop, "+
			"annotations: {istio.io/dry-run: '%t'}}}\n", version, words[0], words[2], words[1], words[1] == "dry-run")
	}
	return strings.ReplaceAll(policies, ", annotations: {istio.io/dry-run: 'false'}", ""), others
}

// TestIstiosTasks checks that each of Istio's tasks for security and egress gives its documented result with real Envoys,
// or that a finding says why not. Those about certificate authorities are in the tests of the sources of a root.
func TestIstiosTasks(t *testing.T) {
	if !process.Full() {
		t.Skip("takes a minute; set CHANCERY_FULL=1")
	}
	t.Parallel()
	Tool(t, "envoy")
	outside := newPodNetwork(t)
	outside.serveOutside()
	k := StartKube(t)
	k.EnsureNamespace(t, "shop")
	k.EnsureNamespace(t, "bank")
	dir := t.TempDir()
	write := func(name, text string) string {
		writeFile(t, filepath.Join(dir, name), text, 0o644)
		return filepath.Join(dir, name)
	}
	cluster := k.Cluster(k.AdminKubeconfig)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster},
		Policy: map[string]any{"files": []string{write("policies.yaml", "")}, "meshConfig": write("config.yaml", `
trustDomainAliases: [old.test]
meshMTLS: {minProtocolVersion: TLSV1_3}
extensionProviders:
- name: checker
  envoyExtAuthzHttp: {service: checker.bank.svc.cluster.local, port: "8000", includeRequestHeadersInCheck: [x-check]}`)},
		Mesh: map[string]any{
			"clusters": []map[string]string{{"name": cluster.Name}}, "files": []string{write("mesh.yaml", "")},
			"egressNamespaces": []string{"shop"},
		},
	})
	s.Start(t)
	s.WaitReady(t)
	dns, resolver := outside.serveDNS()
	dns.Set("pay.example.com", paymentsIP)
	dns.Set("eu.wiki.example.com", paymentsIP)
	web := outside.startPodWith(k, s, "shop", "web", "node-a", "10.231.0.2", resolver)
	api := outside.startPod(k, s, "shop", "api", "node-a", "10.231.0.3")
	ledger := outside.startPod(k, s, "bank", "ledger", "node-a", "10.231.0.4")
	edge := outside.startPodWith(k, s, "shop", "edge", "node-a", "10.231.0.5",
		podOptions{labels: map[string]string{gateway.ProxiesLabel: "1"}})
	caller := func(w http.ResponseWriter, r *http.Request) {
		_, account, _ := strings.CutLast(r.Header.Get("X-Forwarded-Client-Cert"), "/sa/")
		fmt.Fprint(w, strings.TrimSpace(cmp.Or(account, "plain")+" "+r.Header.Get("X-User")))
	}
	api.serve(8080, caller)
	api.serve(9000, caller)
	edge.serve(8080, caller)
	ledger.serve(8000, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Check") != "allow" {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	const everywhere = corev1.ServiceInternalTrafficPolicyCluster
	exposePort(t, k, ledger, "checker", "http", 8000, everywhere)
	key := pkitest.NewKey()
	token := func(key *ecdsa.PrivateKey) string {
		signer := pkitest.Must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))
		return "Bearer " + pkitest.Must(jwt.Signed(signer).Claims(map[string]any{
			"iss": "login.test", "sub": "ada", "groups": []string{"staff"}, "exp": time.Now().Add(time.Hour).Unix(),
		}).Serialize())
	}
	fill := strings.NewReplacer(
		"API", exposePort(t, k, api, "api", "http", 8080, everywhere),
		"TCP", strings.Replace(exposePort(t, k, api, "echo", "tcp", 9000, everywhere), "tcp", "http", 1),
		"POD", "http://"+api.addr, "EDGE", "http://"+edge.addr+":8080", "OUTSIDE", paymentsIP,
		"TOKEN", token(key), "FORGED", token(pkitest.NewKey())).Replace
	keys := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), Algorithm: "ES256"}}}
	fillObjects := strings.NewReplacer("JWKS", string(pkitest.Must(json.Marshal(keys))), "DOMAIN", trustDomain,
		"OUTSIDE", paymentsIP).Replace
	clients := map[string]*netHost{"web": web.netHost, "ledger": ledger.netHost, "legacy": outside}
	call := func(line string) error {
		request, want, _ := strings.Cut(line, " -> ")
		words := append(strings.Fields(request), "=")
		header, value, _ := strings.Cut(words[2], "=")
		target := fill(words[1])
		var got string
		if host := pkitest.Must(url.Parse(target)).Hostname(); host[0] > '9' {
			got = clients[words[0]].getAt(paymentsIP, target)
		} else {
			got = clients[words[0]].get(target, header, fill(value))
		}
		if got != fill(strings.TrimSpace(want)) {
			return fmt.Errorf("%s, but got %q", strings.TrimSpace(line), got)
		}
		return nil
	}

	aboutObjects := regexp.MustCompile(`"(policy|mesh|proxy)\.[a-z-]+"`)
	for _, task := range istioTasks {
		policies, others := task.manifests()
		write("policies.yaml", fillObjects(policies))
		write("mesh.yaml", fillObjects(others))
		api.envoy.WaitFor(t, waitTimeout, task.name, func() (err error) {
			for line := range strings.Lines(task.calls) {
				err = errors.Join(err, call(line))
			}
			status, _, _ := Run(t, "", "status", "-o", "json", "-c", s.Config)
			if !strings.Contains(status, task.finding) || aboutObjects.MatchString(status) != (task.finding != "") {
				err = errors.Join(err, fmt.Errorf("want the finding %q in %s", task.finding, status))
			}
			return err
		})
	}

	// The task for the minimum TLS version.
	for version, accepted := range map[uint16]bool{tls.VersionTLS12: false, tls.VersionTLS13: true} {
		conn := pkitest.Must(outside.Dial("tcp", api.addr+":8080"))
		err := tls.Client(conn, &tls.Config{
			MaxVersion: version, InsecureSkipVerify: true, NextProtos: []string{"istio"},
		}).HandshakeContext(t.Context())
		conn.Close()
		if (err == nil) != accepted || (!accepted && !strings.Contains(err.Error(), "protocol version")) {
			t.Errorf("%s: %v", tls.VersionName(version), err)
		}
	}
}
