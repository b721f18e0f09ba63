package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

func keyTypeOf(c *x509.Certificate) ca.KeyType {
	kt, _ := ca.TypeOf(c.PublicKey)
	return kt
}

// restartWith restarts the server with other settings for new keys.
func (m *smallMesh) restartWith(keys any) {
	m.Kill()
	m.yaml.Keys = keys
	m.writeConfig(m.t)
	m.Start(m.t)
	m.WaitReady(m.t)
}

// checkTypes requires a key type of both leaves of a request, of their issuer, and of the only root.
func (m *smallMesh) checkTypes(address string, want ca.KeyType) {
	m.t.Helper()
	p, err := Request(address, true)
	if err != nil {
		m.t.Fatalf("a request with %s keys: %v", want, err)
	}
	_, encoded, _ := strings.Cut(p.XFCC, `Cert="`)
	encoded, _, _ = strings.Cut(encoded, `"`)
	client, err := certFromHeader(encoded)
	if err != nil {
		m.t.Fatal(err)
	}
	signature := map[ca.KeyType]x509.SignatureAlgorithm{
		ca.P256: x509.ECDSAWithSHA256, ca.MLDSA65: x509.MLDSA65, ca.MLDSA87: x509.MLDSA87,
	}[want]
	for _, c := range append(rootsOf(m.t, m.Server), client, p.Server, m.presented()) {
		if keyTypeOf(c) != want || c.SignatureAlgorithm != signature {
			m.t.Fatalf("%v has a %s key and is signed with %s; want %s", c.URIs, keyTypeOf(c), c.SignatureAlgorithm, want)
		}
	}
}

// generatedProxies starts two Envoys that their agents configure, and sends requests through them until stop is called.
// The port is TCP, so each request has a handshake of its own.
func (m *smallMesh) generatedProxies() (stop func()) {
	t := m.t
	dir := m.t.TempDir()
	inbound := process.FreeAddr(t)
	outbound := process.FreeAddr(t)
	_, inboundPort, _ := net.SplitHostPort(inbound)
	_, appPort, _ := net.SplitHostPort(StartEcho(t))
	services := filepath.Join(dir, "services.yaml")
	writeFile(t, services,
		strings.ReplaceAll(fmt.Sprintf(proxyServiceYAML, "gen", "web", inboundPort), "name: http", "name: tcp"), 0o644)
	policies := t.TempDir()
	writeFile(t, filepath.Join(policies, "strict.yaml"), "{apiVersion: security.istio.io/v1, kind: PeerAuthentication, "+
		"metadata: {name: a, namespace: gen}, spec: {mtls: {mode: STRICT}}}", 0o644)
	m.yaml.Mesh = map[string]any{"files": []string{services}}
	m.yaml.Policy = map[string]any{"files": []string{policies}}
	m.restartWith(m.yaml.Keys)
	for name, listener := range map[string][]string{
		"web": {"--inbound", inbound + "=" + appPort + "/tcp"}, "front": {"--outbound", outbound + "=gen/web:80"},
	} {
		pod := Pod{Namespace: "gen", Name: name + "-1", ServiceAccount: name, Node: "node-a"}
		w, err := m.tokens.Pod(pod.Namespace, pod.ServiceAccount, pod.Name, pod.Node)
		if err != nil {
			t.Fatal(err)
		}
		a := StartAgent(t, m.Server, AgentConfig{Pod: pod, Token: w.Token, TTL: time.Hour, Labels: map[string]string{}})
		file := filepath.Join(dir, name+".json")
		ready := process.FreeAddr(t)
		MustRun(t, append([]string{
			"proxy", "bootstrap", "--socket", a.Socket, "--out", file, "--ready", ready, "--envoy-admin", "off",
		}, listener...)...)
		StartProcess(t, ProcessConfig{Name: name, Path: Tool(t, "envoy"), Args: []string{
			"-c", file, "--disable-hot-restart", "--concurrency", "1",
		}}).WaitHTTP(t, waitTimeout, "http://"+ready+"/healthz/ready")
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	var wg sync.WaitGroup
	done := make(chan struct{})
	requests := 0
	wg.Go(func() {
		for last := false; !last; requests++ {
			select {
			case <-done:
				last = true
			case <-time.After(25 * time.Millisecond):
			}
			if _, err := httpGet(client, "http://"+outbound); err != nil {
				t.Errorf("request %d through the generated proxies: %v", requests, err)
				return
			}
		}
		t.Logf("%d requests through the generated proxies", requests)
	})
	stop = sync.OnceFunc(func() { close(done); wg.Wait() })
	t.Cleanup(stop)
	return stop
}

// Each request between the two Envoys with a configuration of their own has a full handshake. The generated proxies
// resume sessions under classical roots.
func TestPostQuantumRotation(t *testing.T) {
	t.Parallel()
	skipUnlessFull(t)
	Tool(t, "envoy")
	m := startSmallMesh(t, nil)
	stopGenerated := m.generatedProxies()
	web, webAgent := m.agent("shop", "web")
	api, apiAgent := m.agent("shop", "api")
	inbound := StartServerEnvoy(t, EnvoyConfig{
		Name: "inbound", SDSSocket: apiAgent.Socket, PeerURI: web, Upstream: StartEcho(t), MLDSA: true,
	})
	inbound.WaitReady(t)
	outbound := StartClientEnvoy(t, EnvoyConfig{
		Name: "outbound", SDSSocket: webAgent.Socket, PeerURI: api, Upstream: inbound.Listen, MaxRequests: 1, MLDSA: true,
	})
	outbound.WaitReady(t)
	load := StartLoad(t, LoadConfig{Addr: outbound.Listen, Rate: 30, Timeout: time.Minute})
	expect := func(kt ca.KeyType) {
		t.Helper()
		waitForHandshakes(t, load)
		m.checkTypes(outbound.Listen, kt)
		mustMention(t, MustRun(t, "status", "-c", m.Config), "No problems found")
	}
	was := ca.P256
	for _, kt := range []ca.KeyType{ca.MLDSA65, ca.P256, ca.MLDSA87, ca.P256} {
		m.restartWith(map[string]ca.KeyType{"svidType": kt})
		status, _, _ := Run(t, "", "status", "-o", "json", "-c", m.Config)
		mustMention(t, status, "keys.svid-type")
		plan := m.rotate("plan", "--root")
		mustMention(t, plan, fmt.Sprintf("SVID keys change from %s to %s", was, kt))
		m.rotate("start", "--root", "--now")
		m.rotate("status", "-w")
		if expect(kt); kt.PostQuantum() {
			m.rotate("start", "--issuer", "--now")
			m.rotate("status", "-w")
			expect(kt)
		}
		was = kt
	}
	if status := m.rotate("status", "-o", "json"); strings.Contains(status, `"because"`) {
		t.Errorf("a gate was overridden: %s", status)
	}
	stopGenerated()
	report := load.Stop()
	noneLost(t, load, "over the rotations")
	stats := inbound.Stats(t, `listener.*ssl\.`)
	t.Logf("%d requests", report.OK)
	for _, name := range []string{"sigalgs.mldsa65", "sigalgs.mldsa87", "sigalgs.ecdsa_secp256r1_sha256", "curves.X25519MLKEM768"} {
		if stats["listener.127.0.0.1_0.ssl."+name] == 0 {
			t.Errorf("no handshake used %s", name)
		}
	}
	if n := stats["listener.127.0.0.1_0.ssl.handshake"]; n < uint64(report.OK) ||
		stats["listener.127.0.0.1_0.ssl.session_reused"] > 0 {
		t.Errorf("%d requests did not each have a full handshake: %v", report.OK, stats)
	}
}

// presented returns the certificate that the server shows in a handshake.
func (m *smallMesh) presented() *x509.Certificate {
	conn, err := tls.Dial("tcp", m.Listen, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		m.t.Fatal(err)
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0]
}

// Envoy 1.40 accepts the chain, but fails every handshake with an ML-DSA leaf unless it has the settings for that.
func TestPostQuantumRotationWaitsForAnUnconfiguredEnvoy(t *testing.T) {
	t.Parallel()
	skipUnlessFull(t)
	Tool(t, "envoy")
	m := startSmallMesh(t, map[string]string{"svidType": "mldsa65"})
	load, from, _ := m.traffic("shop", "shop")
	named := []string{"Envoy 1.40 is not known to accept ML-DSA-65 leaves", "docs/security/post-quantum.md", "shop/web-1"}
	Eventually(t, waitTimeout, "the plan names the Envoys", func() error {
		if plan := m.rotate("plan", "--root"); !strings.Contains(plan, "gate verifiers would wait: "+named[0]) {
			return errors.New(plan)
		}
		return nil
	})
	m.rotate("start", "--root", "--now")
	m.awaitGate("distribute", "verifiers")
	mustMention(t, m.rotate("status"), named...)
	from.Kill() // a restarted agent requests a new SVID
	from.Start(t)
	if leaf := from.WaitSVID(t); keyTypeOf(leaf) != ca.P256 {
		t.Errorf("an agent has a %s key before the gate has passed", keyTypeOf(leaf))
	}
	waitForHandshakes(t, load)
	noneLost(t, load, "while the gate waits")
}

// An agent verifies the server's ML-DSA certificate and its endorsement. An Envoy accepts its SVID from files until
// that is on an ML-DSA CRL.
func TestPostQuantumFromInit(t *testing.T) {
	t.Parallel()
	const want = ca.MLDSA87
	skipShort(t)
	jwks := filepath.Join(t.TempDir(), "jwks.json")
	m := &smallMesh{t: t, tokens: parts.Must(parts.NewTokens(jwks)), Server: writeServer(t, serverYAML{
		Keys: map[string]string{"svidType": "mldsa87"}, IssuanceLog: "log", Clusters: []clusterYAML{{
			Name: parts.ClusterName, Issuer: parts.TokenIssuer, Audiences: []string{parts.TokenAudience}, JWKSFile: jwks,
		}},
	})}
	mustMention(t, MustRun(t, "authority", "init", "-c", m.Config), "mldsa87", "stay classical")
	m.Start(t)
	m.WaitReady(t)
	_, apiAgent := m.agent("shop", "api")
	inbound := StartServerEnvoy(t, EnvoyConfig{Name: "in", SDSSocket: apiAgent.Socket, Upstream: StartEcho(t), MLDSA: true})
	inbound.WaitReady(t)
	_, agent := m.agent("shop", string(want))
	leaf := agent.WaitSVID(t)
	out := t.TempDir()
	if keyTypeOf(leaf) != want || leaf.SignatureAlgorithm != x509.MLDSA87 {
		t.Fatalf("the SVID has a %s key and is signed with %s; want %s", keyTypeOf(leaf), leaf.SignatureAlgorithm, want)
	}
	MustRun(t, "svid", "fetch", "--socket", agent.Socket, "--write", out)
	if report, _, _ := Run(t, "", "doctor", "-o", "json", "-c", filepath.Join(agent.dir, "agent.yaml")); !strings.Contains(
		report, "sa/"+string(want)) || strings.Contains(report, "agent.no-identity") {
		t.Errorf("doctor does not see the %s SVID: %s", want, report)
	}
	client := StartClientEnvoy(t, EnvoyConfig{Name: "out", Upstream: inbound.Listen, MLDSA: true, Files: &certFiles{
		Cert: filepath.Join(out, "svid.pem"), Key: filepath.Join(out, "svid_key.pem"),
		Root: filepath.Join(out, "bundle.pem"),
	}})
	client.WaitReady(t)
	if _, err := Request(client.Listen, true); err != nil {
		t.Fatal(err)
	}
	m.checkTypes(client.Listen, want)
	MustRun(t, "revoke", serialOf(leaf), "-c", m.Config)
	Eventually(t, waitTimeout, "Envoy enforces the CRL", func() error {
		if _, err := Request(client.Listen, true); err == nil {
			return errors.New("the revoked SVID is accepted")
		}
		return nil
	})
	MustRun(t, "log", "verify", "-c", m.Config)
}
