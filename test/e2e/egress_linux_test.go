package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Addresses of the test's own network. Proxies treat the range of paymentsIP as public.
const paymentsIP, databaseIP, strangerIP = "192.88.99.1", "203.0.113.9", "203.0.113.200"

const dnsTTL = 3 * time.Second

// serveDNS starts a DNS server, and returns the options of a pod that uses it.
func (n *netHost) serveDNS() (*process.Nameserver, podOptions) {
	dns := &process.Nameserver{TTL: uint32(dnsTTL.Seconds())}
	check(n.t, n.do(func() error {
		conn, err := net.ListenPacket("udp", podGateway+":53")
		if err == nil {
			n.t.Cleanup(func() { conn.Close() })
			go dns.Serve(conn)
		}
		return err
	}))
	file := filepath.Join(n.t.TempDir(), "resolv.conf")
	writeFile(n.t, file, process.ResolvConf(podGateway), 0o644)
	return dns, podOptions{resolver: file}
}

// firstManifest returns the first YAML block of a page of the manual.
func firstManifest(t *testing.T, page string) string {
	text := pkitest.Must(os.ReadFile(filepath.Join(repoRoot(t), page)))
	return string(regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(text)[1])
}

// egressEntries returns the ServiceEntries in the section "Egress" of docs/traffic/gateways.md.
func egressEntries(t *testing.T) string {
	return manual.Blocks(t, "traffic/gateways.md", "Egress", "yaml")[0]
}

// getAt requests a URL from an address, as if its host had resolved to that. It returns what get does.
func (n *netHost) getAt(ip, url string) string {
	r, err := (&http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(_ context.Context, _, to string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(to)
			return n.Dial("tcp4", net.JoinHostPort(ip, port))
		},
	}}).Get(url)
	if os.IsTimeout(err) {
		return "timeout"
	} else if err != nil {
		return "closed"
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return fmt.Sprint(r.StatusCode)
	}
	return string(pkitest.Must(io.ReadAll(r.Body)))
}

// serveOutside answers on every address of the host, with the address that was reached and the TLS server name.
func (n *netHost) serveOutside() {
	handler := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Context().Value(http.LocalAddrContextKey))
		if r.TLS != nil {
			fmt.Fprint(w, " ", r.TLS.ServerName)
		}
	}
	for _, ip := range []string{paymentsIP, databaseIP, strangerIP} {
		n.configure("addr add " + ip + "/32 dev br0")
	}
	for _, port := range []int{80, 5432, 8080} {
		n.serve(port, handler)
	}
	secure := &httptest.Server{
		Listener: n.listen(n.t, "0.0.0.0:443"), Config: &http.Server{Handler: http.HandlerFunc(handler)},
	}
	secure.StartTLS()
	n.t.Cleanup(secure.Close)
}

const moreEntries = `
---
{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: all, namespace: istio-system},
 spec: {hosts: [all.example.com], resolution: DNS, ports: [{name: http, number: 80, targetPort: 443}]}}
---
{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: all, namespace: istio-system},
 spec: {host: all.example.com, trafficPolicy: {tls: {mode: SIMPLE, insecureSkipVerify: true}}}}
---
{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: public, namespace: shop},
 spec: {hosts: [public.example.com], addresses: [` + paymentsIP + `], ports: [{name: tcp, number: 5432}]}}
---
{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: unlisted, namespace: bank},
 spec: {hosts: [bank.example.com], resolution: DNS, ports: [{name: http, number: 80}, {name: tls, number: 443}]}}
`

// TestEgressByServiceEntry follows docs/traffic/gateways.md with real Envoys. The pods and the outside hosts are
// network namespaces.
func TestEgressByServiceEntry(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	outside := newPodNetwork(t)
	k := SharedKube(t)
	shopNS := k.Namespace(t, "shop")
	bankNS := k.Namespace(t, "bank")
	outside.serveOutside()
	guide := egressEntries(t)
	entries := filepath.Join(t.TempDir(), "entries.yaml")
	cluster := k.Cluster(k.AdminKubeconfig)
	namespaces := strings.NewReplacer("namespace: shop", "namespace: "+shopNS, "namespace: bank", "namespace: "+bankNS)
	writeFile(t, entries, namespaces.Replace(guide+moreEntries), 0o644)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{t.TempDir()}},
		Mesh: map[string]any{
			"clusters": []map[string]string{{"name": cluster.Name}}, "files": []string{entries}, "passthrough": false,
			"egressNamespaces": []string{shopNS, "istio-system"},
		},
	})
	s.Start(t)
	s.WaitReady(t)
	dns, resolver := outside.serveDNS()
	for _, host := range []string{"payments", "all", "other", "bank", "eu.storage"} {
		dns.Set(host+".example.com", paymentsIP)
	}
	dns.Set("pod.storage.example.com", "10.231.0.3")
	dns.Set("db.example.com", databaseIP)
	web := outside.startPodWith(k, s, shopNS, "web", "node-a", "10.231.0.2", resolver)
	ledger := outside.startPodWith(k, s, bankNS, "ledger", "node-a", "10.231.0.3", resolver)
	ledger.serve(80, func(http.ResponseWriter, *http.Request) { t.Error("a wildcard has opened a pod") })
	await := func(from *netPod, ip, url, want string) {
		t.Helper()
		from.envoy.WaitFor(t, waitTimeout, url+" at "+ip, func() error {
			if got := from.getAt(ip, url); got != want {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}

	for _, ip := range []string{paymentsIP, strangerIP} { // the proxy resolves the name itself
		await(web, ip, "http://payments.example.com", paymentsIP+":80")
		await(web, ip, "https://payments.example.com", paymentsIP+":443 payments.example.com")
		await(web, ip, "https://eu.storage.example.com", paymentsIP+":443 eu.storage.example.com")
	}
	await(web, databaseIP, "http://any:5432", databaseIP+":5432")
	await(web, paymentsIP, "http://any:5432", paymentsIP+":5432")
	for _, p := range []*netPod{web, ledger} {
		await(p, paymentsIP, "http://all.example.com", paymentsIP+":443 all.example.com")
	}
	for _, c := range []struct {
		from          *netPod
		ip, url, want string
	}{
		{web, paymentsIP, "http://other.example.com", "503"},
		{web, paymentsIP, "http://pod.storage.example.com", "503"},
		{web, paymentsIP, "https://other.example.com", "closed"},
		{web, paymentsIP, "https://" + paymentsIP, "closed"},
		{web, paymentsIP, "http://payments.example.com:8080", "closed"},
		{web, databaseIP, "http://any:8080", "closed"},
		{web, strangerIP, "http://db.example.com:5432", "closed"},
		{ledger, paymentsIP, "http://payments.example.com", "503"},
		{ledger, paymentsIP, "https://payments.example.com", "closed"},
		{ledger, databaseIP, "http://any:5432", "closed"},
		{ledger, paymentsIP, "http://any:5432", "closed"},
		{ledger, paymentsIP, "http://bank.example.com", "503"},
		{ledger, paymentsIP, "https://bank.example.com", "closed"},
	} {
		if got := c.from.getAt(c.ip, c.url); got != c.want {
			t.Errorf("from %s, %s at %s: got %q, want %q", c.from.addr, c.url, c.ip, got, c.want)
		}
	}
	for from, want := range map[string]string{
		shopNS + "/web": "/payments opens it", bankNS + "/ledger": "serves only its own namespace",
	} {
		out, stderr, _ := Run(t, "", "why", "--from", from, "--to", "payments.example.com:443", "-c", s.Config)
		if t.Log(out); !strings.Contains(out, want) {
			t.Errorf("why lacks %q: %s", want, stderr)
		}
	}
	out, _, _ := Run(t, "", "mesh", "status", "-c", s.Config)
	if t.Log(out); !strings.Contains(out, "/unlisted: mesh.egressNamespaces does not list") {
		t.Error("the status does not name the entry that has no effect")
	}

	writeFile(t, entries, namespaces.Replace(moreEntries), 0o644)
	await(web, paymentsIP, "https://payments.example.com", "closed")
	await(web, databaseIP, "http://any:5432", "closed")
}

// A managed database fails over by changing its name's address. The Sidecar closes everything else.
func TestEgressToPostgreSQLByName(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	outside := newPodNetwork(t)
	k := SharedKube(t)
	namespace := k.Namespace(t, "shop")
	servers := map[string]*pgtest.Cluster{}
	for _, ip := range []string{databaseIP, paymentsIP} {
		servers[ip] = pgtest.New(t)
		servers[ip].Exec(t, "postgres", "CREATE ROLE web LOGIN PASSWORD 'test'")
		outside.configure("addr add " + ip + "/32 dev br0")
		go forward(outside.listen(t, ip+":5432"), fmt.Sprint("127.0.0.1:", servers[ip].Port))
	}
	entries := filepath.Join(t.TempDir(), "entries.yaml")
	cluster := k.Cluster(k.AdminKubeconfig)
	sidecar := "{apiVersion: networking.istio.io/v1, kind: Sidecar, metadata: {name: default, namespace: " + namespace +
		"}, spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}}\n---\n"
	writeFile(t, entries, sidecar+strings.ReplaceAll(egressEntries(t), "shop", namespace), 0o644)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{t.TempDir()}},
		Mesh: map[string]any{
			"clusters": []map[string]string{{"name": cluster.Name}}, "files": []string{entries},
		},
	})
	s.Start(t)
	s.WaitReady(t)
	Eventually(t, waitTimeout, "the manifests pass the strict check", func() error {
		if out, stderr, err := Run(t, "", "policy", "check", "--strict", "-c", s.Config, entries); err != nil {
			return errors.New(out + stderr)
		}
		return nil
	})
	dns, resolver := outside.serveDNS()
	dns.Set("db.example.com", databaseIP)
	web := outside.startPodWith(k, s, namespace, "web", "node-a", "10.231.0.4", resolver)

	var conn *pgx.Conn
	reaches := func(host, ip string) error {
		config := pkitest.Must(pgx.ParseConfig("user=web password=test dbname=postgres connect_timeout=20 host=" + host))
		config.DialFunc = func(_ context.Context, network, to string) (net.Conn, error) { return web.Dial(network, to) }
		config.LookupFunc = (&net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
			return web.Dial("udp", podGateway+":53")
		}}).LookupHost
		c, err := pgx.ConnectConfig(t.Context(), config)
		if err != nil {
			return err
		}
		conn = c
		t.Cleanup(func() { c.Close(context.Background()) })
		return c.QueryRow(t.Context(), "SELECT WHERE inet_server_port() = $1", servers[ip].Port).Scan()
	}
	web.envoy.WaitFor(t, waitTimeout, "reaches the primary", func() error { return reaches("db.example.com", databaseIP) })
	// After this, the proxy has a fresh answer without the second address, which is the worst case.
	if reaches(paymentsIP, paymentsIP) == nil {
		t.Fatal("an address that the name lacks is open")
	}

	dns.Set("db.example.com", paymentsIP)
	changed := time.Now()
	servers[databaseIP].Kill()
	process.Within(t, dnsTTL+5*time.Second, "reaches the new primary", func() error { return reaches("db.example.com", paymentsIP) })
	t.Logf("with a TTL of %v, the client has reconnected after %v", dnsTTL, time.Since(changed))

	writeFile(t, entries, sidecar, 0o644)
	process.Within(t, time.Minute, "closes the session without an entry", func() error {
		if conn.Ping(t.Context()) == nil {
			return errors.New("it is open")
		}
		return nil
	})
}
