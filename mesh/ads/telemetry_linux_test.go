package ads_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const metricsURL = "http://" + webIP + ":15021/metrics"

// startWithMetrics is startCaptured for proxies that serve metrics.
func (w *podPair) startWithMetrics() {
	for p, ip := range map[*pod]string{w.client: clientIP, w.web: webIP} {
		must(p.t, p.inside(func() error {
			return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
		}))
		p.startEnvoy(ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(ip)}, Metrics: true})
	}
	w.client.awaitReady()
	w.web.awaitReady()
}

// series returns the sorted series of the metrics whose names have a prefix, without what all have in common.
func (p *pod) series(prefix string) (all []string) {
	for line := range strings.Lines(p.get(uncaptured, "http://127.0.0.1:15021/metrics")) {
		if rest, ok := strings.CutPrefix(line, "envoy_chancery_"+prefix); ok {
			all = append(all, strings.NewReplacer(id(""), "", `"`, "", "_total", "", "\n", "").Replace(rest))
		}
	}
	slices.Sort(all)
	return all
}

func (p *pod) expectSeries(prefix string, want ...string) {
	p.t.Helper()
	p.expect(prefix, strings.Join(want, "; "), func() string { return strings.Join(p.series(prefix), "; ") })
}

// newIssuer returns a RequestAuthentication, and a function that signs tokens for it.
func newIssuer() (func(*policy.Set), func(subject string) string) {
	const issuer = "https://login.example"
	key := pkitest.NewKey()
	keys := pkitest.Must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public()}}}))
	signer := pkitest.Must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))
	verify := func(s *policy.Set) {
		s.Requests = []*policy.RequestAuthentication{{
			Ref:    policy.Ref{Kind: "RequestAuthentication", Namespace: "shop", Name: "login"},
			Target: policy.Target{Namespace: "shop"}, Rules: []policy.JWTRule{{Issuer: issuer, JWKS: string(keys)}},
		}}
	}
	return verify, func(subject string) string {
		return pkitest.Must(jwt.Signed(signer).Claims(jwt.Claims{Issuer: issuer, Subject: subject}).Serialize())
	}
}

func TestTokenPrincipalIsLogged(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		verify, sign := newIssuer()
		_, forge := newIssuer()
		put(w.table, webService(true))
		w.web.enforce(policy.PeerModes{Mode: policy.Strict}, verify)
		w.startCaptured()
		token := sign("alice")
		w.client.expectGet(captured, "http://10.96.0.1/valid?access_token="+token, "mtls client")
		w.client.expectGet(captured, "http://10.96.0.1/forged?access_token="+forge("alice"), "401")
		w.client.expectGet(captured, "http://10.96.0.1/nameless?access_token="+sign(""), "mtls client")
		w.client.expectGet(captured, "http://10.96.0.1/none", "mtls client")
		for path, want := range map[string]string{
			"/valid": "https://login.example/alice", "/forged": "", "/nameless": "", "/none": "",
		} {
			w.web.expectLine("path", path)
			for line := range strings.Lines(w.web.envoy.Log()) {
				var fields map[string]any
				if json.Unmarshal([]byte(line), &fields) == nil && fields["path"] == path &&
					fields["request_principal"] != want {
					t.Errorf("want the principal %q: %s", want, line)
				}
			}
		}
		if strings.Contains(w.web.envoy.Log(), token) {
			t.Error("the log has the token")
		}
	})
}

func TestMetricsCountByPeer(t *testing.T) {
	t.Parallel()
	w := newPodPair(t)
	c := w.client
	strict := policy.PeerModes{Mode: policy.Strict}
	verify, _ := newIssuer()
	put(w.table, webService(true))
	w.web.enforce(strict, verify, authorize("no-alice", policy.Deny, fromAccount("alice")))
	w.startWithMetrics()
	for target, want := range map[string]string{
		"http://10.96.0.1/": "mtls client", "http://10.96.0.1:81/": "mtls client", "https://10.96.0.1/": `tls "" 0`,
		"http://10.96.0.1/?access_token=a.b.c": "401",
	} {
		if got := c.get(captured, target); got != want {
			t.Fatalf("%s: got %q, want %q", target, got, want)
		}
	}
	c.expectSeries("outbound_",
		"connections{peer=web} 1", "requests{peer=web,code=200} 2", "requests{peer=web,code=401} 1")

	for port, alpn := range map[int]string{httpPort: "istio-http/1.1", greeterPort: "istio"} {
		conn := w.connect(issue(w.ca, "alice"), port, alpn)
		conn.SetDeadline(time.Now().Add(ioTimeout))
		fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
		io.Copy(io.Discard, conn)
		conn.Close()
	}
	c.get(uncaptured, "http://"+webIP+":8080/")
	readLine(w.connect(issue(pkitest.New(t, "other", nil), "impostor"), httpPort))
	open := w.openTCP(issue(w.ca, "bob"))
	w.web.expect("the open connection", "true", func() string {
		return fmt.Sprint(len(w.web.series(`inbound_open_seconds_total{peer="`+id("bob"))) == 1)
	})
	w.web.enforce(strict, authorize("no-bob", policy.Deny, fromAccount("bob")))
	if got := open.next(); got != "closed" {
		t.Fatalf("the forbidden connection: %s", got)
	}
	w.web.expectSeries("inbound_denials", "{peer=,reason=certificate} 1", "{peer=,reason=plaintext} 1",
		"{peer=alice,reason=policy} 2", "{peer=bob,reason=closed} 1", "{peer=client,reason=token} 1")
	w.web.expectSeries(`inbound_connections_total{peer="`+id("alice"), "} 2")
	w.web.expectSeries(`inbound_connections_total{peer=""`, "} 2")
	if all := strings.Join(w.web.series(""), "\n"); strings.Contains(all, "impostor") {
		t.Errorf("a certificate that was not verified has chosen a label:\n%s", all)
	}

	// The counters outlive a change of the listener and a restart of the agent.
	w.web.stop()
	w.web.enforce(policy.PeerModes{Mode: policy.Permissive})
	w.web.start(w.table)
	c.expectGet(uncaptured, "http://"+webIP+":8080/", "plain")
	const want = "{peer=,code=200} 1; {peer=alice,code=403} 1; {peer=client,code=200} 2; {peer=client,code=401} 1"
	w.web.expect("inbound_requests", want, func() string {
		// Plaintext is denied for a moment if the mode arrives before the policies.
		return strings.Join(slices.DeleteFunc(w.web.series("inbound_requests"),
			func(s string) bool { return strings.HasPrefix(s, "{peer=,code=403}") }), "; ")
	})
}

func TestMetricsNameNoUnverifiedServer(t *testing.T) {
	t.Parallel()
	w := newPodPair(t)
	d := webService(true)
	d.Identities = []string{id("other")}
	put(w.table, d)
	w.web.enforce(policy.PeerModes{Mode: policy.Strict})
	w.startWithMetrics()
	if got := w.client.get(captured, "http://10.96.0.1/"); got != "503" {
		t.Fatalf("a server with another identity: %s", got)
	}
	w.client.expectGreeting(captured, "10.96.0.1:3306", "closed")
	w.client.expectSeries("outbound_", "connections{peer=} 1", "requests{peer=,code=503} 1")
}

func TestPrometheusScrapesAStrictProxy(t *testing.T) {
	t.Parallel()
	bin := filepath.Join(process.Tool(t, "prometheus"), "usr/bin")
	w := newPodPair(t)
	c := w.client
	put(w.table, webService(true))
	setPassthrough(w.table, true)
	w.web.enforce(policy.PeerModes{Mode: policy.Strict}, allowOnly("other"))
	w.startWithMetrics()
	c.expectGet(captured, "http://10.96.0.1/", "403")
	w.web.expectSeries("inbound_denials", "{peer=client,reason=policy} 1")

	// The job of the guide, with the targets that Kubernetes would give for the pod. Debian's build cannot discover them.
	const discovery = "kubernetes_sd_configs: [{role: pod}]"
	_, job, _ := strings.Cut(string(pkitest.Must(os.ReadFile("../../docs/traffic/injection.md"))), "```yaml\nscrape_configs:")
	job, _, _ = strings.Cut(job, "```")
	job = strings.Replace(job, discovery, `scrape_interval: 1s
  static_configs:
  - targets: ["`+webIP+`"]
    labels: {__meta_kubernetes_pod_container_name: chancery-proxy, __meta_kubernetes_pod_ip: `+webIP+`,
      __meta_kubernetes_namespace: shop, __meta_kubernetes_pod_name: web-0}`, 1)
	config := filepath.Join(c.dir, "prometheus.yml")
	must(t, os.WriteFile(config, []byte("scrape_configs:"+job), 0o644))
	scraper := process.Start(t, process.Config{Name: "prometheus", Path: "nsenter", Dir: c.dir, Args: []string{
		fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), c.netns.Fd()), filepath.Join(bin, "prometheus"),
		"--config.file", config, "--storage.tsdb.path", filepath.Join(c.dir, "data"),
		"--web.listen-address", "127.0.0.1:9090", "--scrape.discovery-reload-interval", "100ms",
	}})
	query := `sum by (peer) (envoy_chancery_inbound_denials_total{reason="policy",namespace="shop",pod="web-0"}) == 1`
	scraper.WaitFor(t, process.Timeout, "Prometheus has the denial", func() error {
		got := c.get(captured, "http://127.0.0.1:9090/api/v1/query?query="+url.QueryEscape(query))
		if !strings.Contains(got, id("client")) {
			return fmt.Errorf("the query gives %s", got)
		}
		return nil
	})

	for _, p := range []*pod{c, w.web} {
		lint := exec.Command(filepath.Join(bin, "promtool"), "check", "metrics")
		lint.Stdin = strings.NewReader(p.get(uncaptured, "http://127.0.0.1:15021/metrics"))
		out, _ := lint.CombinedOutput()
		if len(out) == 0 { // Envoy writes no help text, which promtool reports for each metric that it has parsed
			t.Error("promtool has found no metric")
		}
		for line := range strings.Lines(string(out)) {
			if !strings.HasSuffix(line, " no help text\n") && !strings.HasPrefix(line, "envoy_server_stats_overflow") {
				t.Errorf("promtool: %s", line)
			}
		}
	}
}

func TestMetricsHideTheAdminInterface(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		put(w.table, webService(true))
		w.startWithMetrics()
		c.expectGet(captured, "http://10.96.0.1/", "mtls client")
		for _, path := range []string{
			"/stats", "/stats/prometheus", "/config_dump", "/metrics?filter=.", "/metrics/../server_info", "/metrics/",
		} {
			c.expectGet(uncaptured, "http://"+webIP+":15021"+path, "404")
		}
		transport := c.transport(uncaptured)
		defer transport.CloseIdleConnections()
		r := pkitest.Must(transport.RoundTrip(pkitest.Must(http.NewRequest("POST", metricsURL, nil))))
		if r.Body.Close(); r.StatusCode != http.StatusNotFound {
			t.Errorf("POST: %s", r.Status)
		}
		c.expectGet(uncaptured, "http://"+webIP+":15000/stats", "closed")
		w.web.expectSeries("inbound_requests", "{peer=client,code=200} 1")
		for line := range strings.Lines(c.get(uncaptured, metricsURL)) {
			if !strings.Contains(line, "envoy_chancery_") && !strings.Contains(line, "envoy_server_stats_overflow") {
				t.Errorf("another statistic is served: %s", line)
			}
		}
	})
}

func TestMetricsAreBounded(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	const limit, peers = 2000, 2010
	w := newPodPair(t)
	put(w.table, webService(true))
	w.web.enforce(policy.PeerModes{Mode: policy.Strict}, authorize("no-alice", policy.Deny, fromAccount("alice")))
	w.startWithMetrics()
	call := func(account, want string) {
		conn := w.connect(issue(w.ca, account), httpPort, "istio-http/1.1")
		defer conn.Close()
		fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: web\r\n\r\n")
		if got := readLine(conn); !strings.Contains(got, want) {
			t.Fatalf("%s: %s", account, got)
		}
	}
	for i := range peers {
		call(fmt.Sprint("peer-", i), "200")
	}
	call("alice", "403")
	w.web.expectSeries("inbound_denials", "{peer=alice,reason=policy} 1")
	if n := len(w.web.series("inbound_requests")); n != limit {
		t.Errorf("%d series for %d peers; want %d", n, peers, limit)
	}
	w.web.expect("the dropped increments", "true", func() string { // of requests and of connections
		want := fmt.Sprintf("envoy_server_stats_overflow_counter{} %d\n", 2*(peers+1-limit))
		return fmt.Sprint(strings.Contains(w.client.get(uncaptured, metricsURL), want))
	})
}
