package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// programServiceYAML takes the identity and the port of a program, and its protocol.
const programServiceYAML = `apiVersion: v1
kind: Service
metadata: {name: program, namespace: shop, annotations: {alpha.istio.io/canonical-serviceaccounts: "%[1]s"}}
spec: {clusterIP: 240.0.0.1, ports: [{name: %[3]s, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  {name: program, namespace: shop, labels: {kubernetes.io/service-name: program, security.istio.io/tlsMode: istio}}
addressType: IPv4
ports: [{name: %[3]s, port: %[2]s}]
endpoints: [{addresses: [127.0.0.1]}]
`

// TestProgramsThatEnvoyCalls has programs with stale roots and no probe. They speak TLS 1.3, whose alerts Envoy does
// not report. HAProxy would keep its connection from before the rotation open.
func TestProgramsThatEnvoyCalls(t *testing.T) {
	t.Parallel()
	client := &http.Client{Transport: new(http.Transport), Timeout: loadTimeout}
	web := envoyCase{setup: haproxySetup, protocol: "http", call: func(address string) error {
		_, err := httpGet(client, "http://"+address)
		return err
	}}
	database := envoyCase{setup: redisSetup, protocol: "tcp", call: func(address string) error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(loadTimeout))
		return pingRedis(conn)
	}}
	t.Run("http at once", func(t *testing.T) { web.pauses(t, true) })
	t.Run("tcp at renewal", func(t *testing.T) { database.pauses(t, false) })
	if process.Full() {
		t.Run("http at renewal", func(t *testing.T) { web.pauses(t, false) })
		t.Run("tcp at once", func(t *testing.T) { database.pauses(t, true) })
	}
}

type envoyCase struct {
	setup    setup
	protocol string
	call     func(address string) error
}

// pauses runs a rotation until it pauses, and rolls it back. Without --now, only the caller moves: the machine's
// identities stand for all that have not renewed when the pause begins.
func (c envoyCase) pauses(t *testing.T, now bool) {
	t.Parallel()
	envoy := Tool(t, "envoy")
	dir := t.TempDir()
	jwks := filepath.Join(dir, "jwks.json")
	services := filepath.Join(dir, "services.yaml")
	tokens := pkitest.Must(parts.NewTokens(jwks))
	writeFile(t, services, "", 0o600)
	s := startProgramSite(t, serverYAML{
		Clusters: []clusterYAML{{
			Name: parts.ClusterName, Issuer: parts.TokenIssuer, Audiences: []string{parts.TokenAudience}, JWKSFile: jwks,
		}},
		Policy: map[string]any{"files": []string{t.TempDir()}}, Mesh: map[string]any{"files": []string{services}},
	})
	p := s.startProgram(c.setup, true, false)
	old := rootsOf(t, s.server)[0]
	writeFile(t, services, fmt.Sprintf(programServiceYAML, p.spiffeID(), p.port, c.protocol), 0o600)

	pod := Pod{Namespace: "shop", Name: "front-1", ServiceAccount: "front", Node: "node-a"}
	front := pkitest.Must(tokens.Pod(pod.Namespace, pod.ServiceAccount, pod.Name, pod.Node))
	agent := StartAgent(t, s.server, AgentConfig{
		Pod: pod, Token: front.Token, TTL: time.Hour, Labels: map[string]string{},
	})
	bootstrap := filepath.Join(dir, "envoy.json")
	outbound := process.FreeAddr(t)
	MustRun(t, "proxy", "bootstrap", "--socket", agent.Socket, "--out", bootstrap, "--ready", "off",
		"--envoy-admin", "off", "--outbound", outbound+"=shop/program:80")
	proxy := StartProcess(t, ProcessConfig{Name: "envoy", Path: envoy, Args: []string{
		"-c", bootstrap, "--disable-hot-restart", "--concurrency", "1", "-l", "warn", "--file-flush-interval-msec", "100",
	}})
	proxy.WaitFor(t, waitTimeout, "reaches the program", func() error { return c.call(outbound) })
	s.awaitHealthy()

	var firstLoss atomic.Pointer[time.Time]
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); t.Context().Err() == nil; <-tick {
			if c.call(outbound) != nil {
				firstLoss.CompareAndSwap(nil, new(time.Now()))
			}
		}
	})

	if now {
		s.admin(t, "rotate", "start", "--root", "--now")
	} else {
		s.admin(t, "rotate", "start", "--root")
		s.awaitStatus("the new root signs", func(status *programStatus) error {
			return contains(status.Rotation.Phase, "reissue")
		})
		if firstLoss.Load() != nil {
			t.Fatal("a request was lost before any identity had moved")
		}
		issued, _ := s.server.Audit(t, func(a auditLine) bool { return a.SPIFFEID == front.ID && a.Serial != "" })
		s.admin(t, "revoke", issued[len(issued)-1].Serial) // makes it renew
	}
	s.awaitStatus("the rotation pauses", func(status *programStatus) error {
		if status.Rotation == nil {
			t.Fatal("the rotation has ended")
		}
		return errors.Join(contains(status.Rotation.PausedBy, "failures"), contains(status.Rotation.PausedBecause,
			"shop/program:80 at "+p.address()+" rejects the proxy of shop/sa/front"))
	})
	took := time.Since(*firstLoss.Load())
	t.Logf("paused %.1f s after the first lost request:\n%s", took.Seconds(), s.admin(t, "rotate", "status"))
	if took > 30*time.Second {
		t.Error("the pause must begin within 30 s")
	}

	if !now {
		s.replaceSVID("client")
		if err := s.files("client").isUnder(old); err != nil {
			t.Errorf("an identity has moved during the pause: %v", err)
		}
		check(t, p.call(s.files("client")))
	}

	began := time.Now()
	s.admin(t, "rotate", "rollback")
	process.Within(t, time.Minute, "reaches the program again", func() error { return c.call(outbound) })
	t.Logf("repaired %.1f s after the rollback began", time.Since(began).Seconds())
	s.awaitEnd("rolled back")
	check(t, c.call(outbound))
}
