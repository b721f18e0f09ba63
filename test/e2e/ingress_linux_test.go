package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/pki/pkitest"
)

// guideBlocks returns the code blocks of a language in docs/reference/ingress.md.
func guideBlocks(t *testing.T, language string) (all []string) {
	page := string(pkitest.Must(os.ReadFile(filepath.Join(repoRoot(t), "docs/reference/ingress.md"))))
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		all = append(all, m[1])
	}
	return all
}

// TestIngressGuide follows docs/reference/ingress.md with its policies and its nginx configuration, and with real
// nginx, Prometheus and Envoys. The pods are network namespaces, which a real API server describes.
func TestIngressGuide(t *testing.T) {
	t.Parallel()
	nginx, prometheus := Tool(t, "nginx"), filepath.Join(Tool(t, "prometheus"), "usr/bin/prometheus")
	outside, k := newPodNetwork(t), SharedKube(t)
	edgeNS, shopNS, monitoringNS := k.Namespace(t, "edge"), k.Namespace(t, "shop"), k.Namespace(t, "monitoring")

	key := pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	keys := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), Algorithm: "ES256"}}}
	token := func(key *ecdsa.PrivateKey, lifetime time.Duration) string {
		signer := pkitest.Must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))
		return "Bearer " + pkitest.Must(jwt.Signed(signer).Claims(jwt.Claims{
			Issuer: "https://login.example.com", Audience: jwt.Audience{"store"}, Subject: "customer-1",
			Expiry: jwt.NewNumericDate(time.Now().Add(lifetime)),
		}).Serialize())
	}
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	writeFile(t, policies, strings.NewReplacer(
		"edge", edgeNS, "shop", shopNS, "monitoring", monitoringNS, "cluster.local", trustDomain,
		"jwksUri: https://login.example.com/jwks.json", fmt.Sprintf("jwks: '%s'", pkitest.Must(json.Marshal(keys))),
	).Replace(strings.Join(guideBlocks(t, "yaml"), "---\n")), 0o644)
	cluster := k.Cluster(k.AdminKubeconfig)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
	})
	s.Start(t)
	s.WaitReady(t)

	edge := outside.startPod(k, s, edgeNS, "nginx", "node-a", "10.231.0.2")
	web := outside.startPod(k, s, shopNS, "web", "node-a", "10.231.0.3")
	monitor := outside.startPod(k, s, monitoringNS, "prometheus", "node-b", "10.231.0.4")
	exposeOnNode(t, k, edge)
	service := exposeOnNode(t, k, web)
	caller := func(r *http.Request) string {
		_, id, _ := strings.Cut(r.Header.Get("X-Forwarded-Client-Cert"), "URI=")
		return id
	}
	web.serve(8080, func(w http.ResponseWriter, r *http.Request) {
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

	front, served := "http://"+edge.addr+":8080/", "[customer-1] "+edge.SPIFFEID(trustDomain)
	outside.expect(proxy, front, served, "Authorization", token(key, time.Hour), "X-User", "forged",
		"X-Forwarded-Client-Cert", "URI=forged")
	other := pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	for _, c := range []struct {
		from             *netHost
		url, token, want string
	}{
		{outside, front, "", "403"},
		{outside, front, token(other, time.Hour), "401"},
		{outside, front, token(key, -time.Hour), "401"},
		{outside, "http://" + web.addr + ":8080/", token(key, time.Hour), "closed"},
		{outside, "http://" + web.addr + ":9100/metrics", "", "closed"},
		{monitor.netHost, "http://" + web.addr + ":8080/", "", "403"},
		{edge.netHost, "http://" + web.addr + ":9100/metrics", "", "403"},
	} {
		c.from.expect(web.envoy, c.url, c.want, "Authorization", c.token)
	}
	scraper.WaitFor(t, time.Minute, "Prometheus has scraped with its own identity", func() error {
		got := monitor.get("http://127.0.0.1:9090/api/v1/query?query=scraped")
		if !strings.Contains(got, `"by":"`+monitor.SPIFFEID(trustDomain)+`"`) {
			return fmt.Errorf("the query gives %s", got)
		}
		return nil
	})

	// The server tells each agent its node.
	edge.expect(edge.envoy, service, "[] "+edge.SPIFFEID(trustDomain))
	monitor.expect(monitor.envoy, service, "503")
}

// exposeOnNode creates a Service for a pod's port 8080, with internalTrafficPolicy Local, and returns its URL.
func exposeOnNode(t *testing.T, k *Kube, p *netPod) string {
	name := p.Pod.Name
	service := pkitest.Must(k.Client.CoreV1().Services(p.Namespace).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Name: "http", Port: 8080}},
			InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyLocal),
		},
	}, metav1.CreateOptions{}))
	pkitest.Must(k.Client.DiscoveryV1().EndpointSlices(p.Namespace).Create(t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(8080))}},
		Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{p.addr}, NodeName: &p.Node, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: name},
		}},
	}, metav1.CreateOptions{}))
	return "http://" + service.Spec.ClusterIP + ":8080/"
}
