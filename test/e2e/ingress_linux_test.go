package e2e

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// guideBlocks returns the code blocks of a language in the section "Ingress" of docs/traffic/gateways.md.
func guideBlocks(t *testing.T, language string) []string {
	return manual.Blocks(t, "traffic/gateways.md", "Ingress", language)
}

// TestIngressGuide follows docs/traffic/gateways.md with its policies and its nginx configuration, and with real
// nginx, Prometheus and Envoys. The pods are network namespaces, which a real API server describes.
func TestIngressGuide(t *testing.T) {
	t.Parallel()
	nginx := Tool(t, "nginx")
	prometheus := filepath.Join(Tool(t, "prometheus"), "usr/bin/prometheus")
	outside := newPodNetwork(t)
	k := SharedKube(t)
	edgeNS := k.Namespace(t, "edge")
	shopNS := k.Namespace(t, "shop")
	monitoringNS := k.Namespace(t, "monitoring")

	key := pkitest.NewKey()
	keys := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), Algorithm: "ES256"}}}
	token := func(key *ecdsa.PrivateKey, lifetime time.Duration) string {
		signer := pkitest.Must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))
		return "Bearer " + pkitest.Must(jwt.Signed(signer).Claims(jwt.Claims{
			Issuer: "https://login.example.com", Audience: jwt.Audience{"store"}, Subject: "customer-1",
			Expiry: jwt.NewNumericDate(time.Now().Add(lifetime)),
		}).Serialize())
	}
	scraping := manual.Blocks(t, "traffic/injection.md", "Scrape an application with Prometheus", "yaml")
	blocks := append(guideBlocks(t, "yaml"), scraping...)
	var deployment struct {
		Spec struct{ Template corev1.PodTemplateSpec }
	}
	check(t, yaml.Unmarshal([]byte(blocks[1]), &deployment))
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	writeFile(t, policies, strings.NewReplacer(
		"edge", edgeNS, "shop", shopNS, "monitoring", monitoringNS, "cluster.local", trustDomain,
		"198.51.100.0/24", "10.231.0.4/32", // the office is Prometheus's pod
		"jwksUri: https://login.example.com/jwks.json", fmt.Sprintf("jwks: '%s'", pkitest.Must(json.Marshal(keys))),
	).Replace(strings.Join(slices.Delete(blocks, 1, 2), "---\n")), 0o644)
	cluster := k.Cluster(k.AdminKubeconfig)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
	})
	s.Start(t)
	s.WaitReady(t)

	certificates := gatewayCertificate(t)
	edge := outside.startPodWith(k, s, edgeNS, "nginx", "node-a", "10.231.0.2",
		podOptions{labels: deployment.Spec.Template.Labels, certDir: certificates})
	web := outside.startPod(k, s, shopNS, "web", "node-a", "10.231.0.3")
	monitor := outside.startPod(k, s, monitoringNS, "prometheus", "node-b", "10.231.0.4")
	exposePort(t, k, edge, "nginx", "https", 8443, corev1.ServiceInternalTrafficPolicyCluster)
	service := exposeOnNode(t, k, web)
	caller := func(r *http.Request) string {
		_, id, _ := strings.Cut(r.Header.Get("X-Forwarded-Client-Cert"), "URI=")
		return id
	}
	web.serve(8080, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/client" {
			fmt.Fprint(w, r.Header.Get("X-Forwarded-For"), " ", r.Header.Get("X-Forwarded-Proto"))
			return
		}
		fmt.Fprint(w, r.Header.Values("X-User"), " ", caller(r))
	})
	web.serve(9100, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprintf(w, "scraped{by=%q} 1\n", caller(r))
	})
	for _, p := range []*netPod{edge, web, monitor} {
		p.expect(p.envoy, "http://127.0.0.1:15021/healthz/ready", "")
	}

	dir := t.TempDir()
	site := strings.ReplaceAll(guideBlocks(t, "text")[1], "10.1.0.7", web.addr)
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		site += fmt.Sprintf("%s_temp_path %s;\n", kind, dir)
	}
	writeFile(t, filepath.Join(dir, "nginx.conf"),
		"daemon off; master_process off; user root; pid nginx.pid; events {}\nhttp { access_log off;\n"+site+"}", 0o644)
	proxy := edge.start("nginx", nginx, "-p", dir, "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf"))
	writeFile(t, filepath.Join(dir, "prometheus.yml"), fmt.Sprintf(
		`scrape_configs: [{job_name: web, scrape_interval: 1s, static_configs: [{targets: ["%s:9100"]}]}]`, web.addr),
		0o644)
	scraper := monitor.start("prometheus", prometheus, "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", "127.0.0.1:9090",
		"--scrape.discovery-reload-interval", "100ms")

	front := "https://" + edge.addr + ":8443/"
	served := "[customer-1] " + edge.SPIFFEID(trustDomain)
	outside.expect(proxy, front, served, "Authorization", token(key, time.Hour), "X-User", "forged",
		"X-Forwarded-Client-Cert", "URI=forged")
	forged := []string{
		"Authorization", token(key, time.Hour), "X-Forwarded-For", monitor.addr,
		"X-Envoy-External-Address", monitor.addr, "X-Forwarded-Proto", "forged",
	}
	outside.expect(proxy, front+"admin", "403", forged...)
	outside.expect(proxy, front+"client", podGateway+" https", forged...)
	monitor.expect(proxy, front+"admin", served, "Authorization", token(key, time.Hour))
	other := pkitest.NewKey()
	for _, c := range []struct {
		from             *netHost
		url, token, want string
	}{
		{outside, front, "", "403"},
		{outside, "http://" + edge.addr + ":8443/", token(key, time.Hour), "closed"},
		{outside, front, token(other, time.Hour), "401"},
		{outside, front, token(key, -time.Hour), "401"},
		{outside, "http://" + web.addr + ":8080/", token(key, time.Hour), "closed"},
		{outside, "http://" + web.addr + ":9100/metrics", "", "closed"},
		{monitor.netHost, "http://" + web.addr + ":8080/", "", "403"},
		{edge.netHost, "http://" + web.addr + ":9100/metrics", "", "403"},
	} {
		c.from.expect(web.envoy, c.url, c.want, "Authorization", c.token)
	}
	scraper.WaitFor(t, waitTimeout, "Prometheus has scraped with its own identity", func() error {
		got := monitor.get("http://127.0.0.1:9090/api/v1/query?query=scraped")
		if !strings.Contains(got, `"by":"`+monitor.SPIFFEID(trustDomain)+`"`) {
			return fmt.Errorf("the query gives %s", got)
		}
		return nil
	})

	// The server tells each agent its node.
	edge.expect(edge.envoy, service, "[] "+edge.SPIFFEID(trustDomain))
	monitor.expect(monitor.envoy, service, "503")

	// why decides as the gateway did, and a port that the proxy does not terminate is a finding.
	expectOutput := func(want string, args ...string) (out string) {
		proxy.WaitFor(t, waitTimeout, args[0], func() error {
			stdout, stderr, _ := Run(t, "", append(args, "-c", s.Config)...)
			if out = strings.Join(strings.Fields(stdout+stderr), " "); !strings.Contains(out, want) {
				return fmt.Errorf("%q lacks %q", out, want)
			}
			return nil
		})
		return out
	}
	why := func(from *netPod) []string {
		return []string{"why", "--from", from.Namespace + "/" + from.Pod.Name, "--to", edgeNS + "/nginx:8443",
			"--path", "/admin", "--claim", "iss=https://login.example.com", "--claim", "sub=customer-1",
			"--header", "X-Forwarded-For: " + monitor.addr}
	}
	expectOutput("admin-from-office", why(edge)...)
	if out := expectOutput("GET /admin is allowed", why(monitor)...); strings.Contains(out, "sees no HTTP") {
		t.Errorf("the guide's gateway has a gap: %s", out)
	}
	exposePort(t, k, edge, "legacy", "https", 9443, corev1.ServiceInternalTrafficPolicyCluster)
	expectOutput("sees no HTTP on port 9443, so it checks no token", "status")

	writeFile(t, filepath.Join(certificates, "tls.key"), pkitest.KeyPEM(other), 0o644)
	uid := fmt.Sprint(capture.ProxyUID)
	edge.start("keeper", "sh", "-c", `exec 9<"$0" 8<"$1" && shift && exec "$@"`, ChanceryBinary(t), edge.agent.dir,
		"setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "--pdeathsig", "KILL", "/proc/self/fd/9",
		"proxy", "certificates", "--socket", "/proc/self/fd/8/"+filepath.Base(edge.agent.Socket),
		"--bootstrap", filepath.Join(certificates, "envoy.json"), "--https-cert-dir", certificates)
	expectOutput(certificates+": tls: private key", "status")
}

// gatewayCertificate returns a directory like the volume of a TLS Secret.
func gatewayCertificate(t *testing.T) string {
	dir := pkitest.Must(os.MkdirTemp("", "https"))
	ca := pkitest.New(t, "store.example.com", nil)
	t.Cleanup(func() { os.RemoveAll(dir) })
	check(t, os.Chmod(dir, 0o755))
	leaf := pkitest.Must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		DNSNames: []string{"store.example.com"}, NotAfter: time.Now().Add(time.Hour),
	}, ca.Cert, ca.Key.Public(), ca.Key))
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf})
	writeFile(t, filepath.Join(dir, "tls.crt"), string(chain), 0o644)
	writeFile(t, filepath.Join(dir, "tls.key"), pkitest.KeyPEM(ca.Key), 0o644)
	return dir
}

// exposeOnNode creates a Service for a pod's port 8080, with internalTrafficPolicy Local, and returns its URL.
func exposeOnNode(t *testing.T, k *Kube, p *netPod) string {
	return exposePort(t, k, p, p.Pod.Name, "http", 8080, corev1.ServiceInternalTrafficPolicyLocal)
}

func exposePort(
	t *testing.T, k *Kube, p *netPod, name, protocol string, port int32, traffic corev1.ServiceInternalTrafficPolicy,
) string {
	service := pkitest.Must(k.Client.CoreV1().Services(p.Namespace).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": p.Pod.Name}, Ports: []corev1.ServicePort{{Name: protocol, Port: port}},
			InternalTrafficPolicy: &traffic,
		},
	}, metav1.CreateOptions{}))
	pkitest.Must(k.Client.DiscoveryV1().EndpointSlices(p.Namespace).Create(t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &protocol, Port: &port}},
		Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{p.addr}, NodeName: &p.Node,
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: p.Pod.Name},
		}},
	}, metav1.CreateOptions{}))
	return fmt.Sprintf("%s://%s:%d/", protocol, service.Spec.ClusterIP, port)
}
