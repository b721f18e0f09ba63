package ads_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	office   = "198.51.100.7"
	httpsURL = "https://" + webIP + ":8080"
)

// edge is the pod web as a gateway, with certificates for a.example and b.example. Its client has no proxy.
type edge struct {
	*podPair
	set *policy.Set
}

func newEdge(t *testing.T) *edge {
	e := &edge{podPair: newPodPair(t)}
	must(t, e.web.inside(func() error {
		return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
	}))
	setPassthrough(e.table, true)
	proxy := ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(webIP)}}
	for _, name := range []string{"a", "b"} {
		id := issue(e.ca, name)
		dir := filepath.Join(e.web.dir, name)
		e.mount(name, id, id)
		must(t, os.WriteFile(dir+".json", pkitest.Must(ads.CertificateSource(dir)), 0o644))
		proxy.Certificates = append(proxy.Certificates, dir+".json")
	}
	e.label(policy.Permissive, gateway.HTTPSLabel, "8080")
	e.web.startEnvoy(proxy)
	e.web.awaitReady()
	return e
}

// mount replaces the files of a volume as a kubelet does.
func (e *edge) mount(name string, certificate, key *trust.Identity) {
	t := e.web.t
	dir := filepath.Join(e.web.dir, name)
	must(t, os.MkdirAll(dir, 0o755))
	version := pkitest.Must(os.MkdirTemp(dir, "..version"))
	must(t, os.Chmod(version, 0o755))
	for file, data := range map[string][]byte{
		ads.CertificateFile: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Leaf().Raw}),
		ads.KeyFile:         []byte(pkitest.KeyPEM(key.Key)),
	} {
		must(t, os.WriteFile(filepath.Join(version, file), data, 0o644))
		if err := os.Symlink("..data/"+file, filepath.Join(dir, file)); !os.IsExist(err) {
			must(t, err)
		}
	}
	must(t, os.Symlink(filepath.Base(version), filepath.Join(dir, "..next")))
	must(t, os.Rename(filepath.Join(dir, "..next"), filepath.Join(dir, "..data")))
}

// label gives the gateway pairs of labels and values, and a policy that keeps /admin and staff.example to the office.
func (e *edge) label(mode policy.Mode, pairs ...string) {
	e.web.enforce(policy.PeerModes{Mode: mode}, func(s *policy.Set) {
		e.set = s
		s.Workload.Labels = map[string]string{}
		for i := 0; i < len(pairs); i += 2 {
			s.Workload.Labels[pairs[i]] = pairs[i+1]
		}
		s.Authorizations = []*policy.Authorization{{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "office"}, Action: policy.Deny,
			Rules: []policy.Rule{{
				From: []policy.Clause{{{Field: policy.FieldRemoteIP, Not: []policy.Value{
					{Type: policy.Network, Net: netip.MustParsePrefix(office + "/32")},
				}}}},
				To: []policy.Clause{
					{{Field: policy.FieldPath, Values: []policy.Value{policy.StringValue("/admin*")}}},
					{{Field: policy.FieldHost, Values: []policy.Value{policy.StringValue("staff.example")}}},
				},
			}},
		}}
	})
}

// browser returns a transport that verifies the certificate of a host, and prefers HTTP/2.
func (e *edge) browser(host string) *http.Transport {
	transport := e.client.transport(uncaptured)
	transport.ForceAttemptHTTP2 = true
	transport.TLSClientConfig = &tls.Config{ServerName: host, RootCAs: x509.NewCertPool()}
	transport.TLSClientConfig.RootCAs.AddCert(e.ca.Cert)
	e.web.t.Cleanup(transport.CloseIdleConnections)
	return transport
}

// send returns the response, if any, and its body, another status than 200, or "closed".
func send(transport *http.Transport, url string, header http.Header) (*http.Response, string) {
	request := pkitest.Must(http.NewRequest(http.MethodGet, url, nil))
	request.Header = header
	r, err := (&http.Client{Transport: transport, Timeout: ioTimeout}).Do(request)
	if err != nil {
		return nil, "closed"
	}
	defer r.Body.Close()
	if body, _ := io.ReadAll(r.Body); r.StatusCode == http.StatusOK {
		return r, string(body)
	}
	return r, strconv.Itoa(r.StatusCode)
}

func (e *edge) expect(url, want string, header http.Header) {
	e.web.t.Helper()
	e.web.expect(fmt.Sprint(url, header, e.set.Workload.Labels), want, func() string {
		_, got := send(e.browser("a.example"), url, header)
		return got
	})
}

func TestGateway(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.checkProtocols()
	if said := e.web.Complaints(); said != nil {
		t.Errorf("a keeper has no time to start: %q", said)
	}
	e.checkRenewal()
	e.checkKeepers()
	e.checkAddresses()
}

func (e *edge) checkProtocols() {
	for _, mode := range []policy.Mode{policy.Permissive, policy.Disable} {
		e.label(mode, gateway.HTTPSLabel, "8080")
		e.expect(httpsURL+"/", "plain", http.Header{"X-Forwarded-Client-Cert": {"URI=" + id("forged")}})
		e.expect(httpsURL+"/admin", "403", nil)
		e.expect("http://"+webIP+":8080/", "closed", nil)
	}
	if r, got := send(e.browser("b.example"), httpsURL+"/version", nil); got != "HTTP/1.1" || r.ProtoMajor != 2 {
		e.web.t.Errorf("the application got %s for the second certificate's host; the response is %v", got, r)
	}
	e.expect(httpsURL+"/version", "HTTP/2.0", http.Header{"Content-Type": {"application/grpc"}})
	e.label(policy.Strict, gateway.HTTPSLabel, "8080")
	e.expect(httpsURL+"/", "closed", nil)
	e.label(policy.Permissive, gateway.HTTPSLabel, "8080")
	e.expect(httpsURL+"/", "plain", nil)
}

func (e *edge) checkRenewal() {
	t := e.web.t
	kept := e.browser("a.example")
	serves := func(transport *http.Transport, want *x509.Certificate) string {
		r, got := send(transport, httpsURL, nil)
		return fmt.Sprint(got, " ", r != nil && r.TLS.PeerCertificates[0].Equal(want))
	}
	first, got := send(kept, httpsURL, nil)
	if first == nil {
		t.Fatalf("the first request is %s", got)
	}
	renewed := issue(e.ca, "a")
	e.mount("a", renewed, renewed)
	e.web.expect("the renewal", "plain true", func() string { return serves(e.browser("a.example"), renewed.Leaf()) })
	if got := serves(kept, first.TLS.PeerCertificates[0]); got != "plain true" {
		t.Errorf("the connection from before the renewal gives %s", got)
	}

	next := issue(e.ca, "a")
	e.mount("a", next, renewed)
	e.web.envoy.WaitLog(t, process.Timeout, "KEY_VALUES_MISMATCH")
	if got := serves(e.browser("a.example"), renewed.Leaf()); got != "plain true" {
		t.Errorf("after a renewal with the wrong key, a new connection gives %s", got)
	}
	e.mount("a", next, next)
	e.web.expect("the correction", "plain true", func() string { return serves(e.browser("a.example"), next.Leaf()) })
}

// checkKeepers shows that a bad certificate replaces no good one, holds up no other, and is reported.
func (e *edge) checkKeepers() {
	t := e.web.t
	agent := pkitest.Must(grpc.NewClient("unix:"+e.web.socket(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer agent.Close()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	e.web.expect("without a keeper", "true", func() string {
		return fmt.Sprint(strings.Contains(fmt.Sprint(e.web.Complaints()), "nothing checks its certificates"))
	})
	a := e.web.dir + "/a"
	b := e.web.dir + "/b"
	k := ads.CertificateWatcher{
		Dirs: []string{a, b}, Sources: []string{a + ".json", b + ".json"}, Mode: 0o644,
		Report: func(ctx context.Context, problem string) error { return ads.Complain(ctx, agent, problem) },
		Logger: slog.New(slog.DiscardHandler),
	}
	running.Go(func() { k.Run(ctx) })
	expect := func(name string, want *trust.Identity, problem string) {
		t.Helper()
		e.web.expect(name+" "+problem, "", func() string {
			r, _ := send(e.browser(name+".example"), httpsURL, nil)
			said := strings.Join(e.web.Complaints(), "")
			if r == nil || !r.TLS.PeerCertificates[0].Equal(want.Leaf()) {
				return "another certificate"
			} else if !strings.Contains(said, problem) || (problem == "" && said != "") {
				return "the agent has: " + said
			}
			return ""
		})
	}
	good := issue(e.ca, "a")
	other := issue(e.ca, "b")
	e.mount("a", good, good)
	// Until Envoy has loaded the watcher's first file, it also reads the directory itself. So it can serve this
	// certificate although the watcher has only passed on the previous one.
	passed := pkitest.Must(ads.CheckedSource(
		pkitest.Must(os.ReadFile(filepath.Join(a, ads.CertificateFile))),
		pkitest.Must(os.ReadFile(filepath.Join(a, ads.KeyFile)))))
	e.web.expect("the keeper's file", "true", func() string {
		return fmt.Sprint(bytes.Equal(pkitest.Must(os.ReadFile(a+".json")), passed))
	})
	expect("a", good, "")
	old := pkitest.New(t, "a.example", e.ca, func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(-time.Second) })
	expired := &trust.Identity{Key: old.Key, Chain: []*x509.Certificate{old.Cert}}
	e.mount("a", expired, expired)
	expect("a", good, "/a expired at")
	e.mount("a", good, other)
	e.mount("b", other, other)
	expect("b", other, "does not match")
	good = issue(e.ca, "a")
	e.mount("a", good, good)
	expect("a", good, "")
}

// checkAddresses compares Envoy and Decide with the expected result, on an HTTPS port and a plain one.
func (e *edge) checkAddresses() {
	headers := [][]string{
		nil, {office}, {office + ", 10.0.0.1"}, {"10.0.0.1," + office}, {office, "10.0.0.1"}, {office + ",unknown"},
		{office + ", 10.0.0.1, 10.0.0.2"}, {office + ":80"},
	}
	for _, x := range []struct{ label, value, admitted string }{
		{"app", "sidecar", "-+-+----"},
		{gateway.NameLabel, "public", "--------"},
		{gateway.ProxiesLabel, "2", "--+-++--"},
		{gateway.ProxiesLabel, "0", "--------"},
		{gateway.ProxiesLabel, "1", "-+-+---+"},
		{gateway.ProxiesLabel, "one", "--------"},
	} {
		labels := []string{x.label, x.value}
		urls := []string{"http://" + webIP + ":8081"}
		if x.label == gateway.ProxiesLabel {
			labels = append(labels, gateway.HTTPSLabel, "8080")
			urls = append(urls, httpsURL)
		}
		e.label(policy.Permissive, labels...)
		mark := map[bool]string{true: "+", false: "-"}
		var decided strings.Builder
		for _, h := range headers {
			forwarded := map[string][]string{"x-forwarded-for": h}
			d := pkitest.Must(policy.NewEffective(e.set)).Decide(policy.Query{
				Peer:    policy.Peer{Source: netip.MustParseAddr(clientIP)},
				Request: &policy.Request{Method: "GET", Path: "/admin", Headers: forwarded},
			})
			decided.WriteString(mark[d.Outcome == policy.Allowed])
		}
		if decided.String() != x.admitted {
			e.web.t.Errorf("with the labels %v, Decide admits %s; want %s", labels, &decided, x.admitted)
		}
		for _, url := range urls {
			e.web.expect(fmt.Sprint(url, labels), x.admitted, func() (all string) {
				for _, h := range headers {
					_, got := send(e.browser("a.example"), url+"/admin", http.Header{"X-Forwarded-For": h})
					all += map[string]string{"plain": "+", "403": "-"}[got]
				}
				return all
			})
		}
	}
}
