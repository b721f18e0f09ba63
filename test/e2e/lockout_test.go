package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
)

// progress returns the phase of the server's rotation, or else the last one's outcome, and what its gates wait for.
func (s *Server) progress(t testing.TB) (phase, waiting string) {
	t.Helper()
	var status struct {
		Rotation *struct {
			Phase string
			Gates []struct{ Waiting []string }
		}
		Past []struct{ Outcome string }
	}
	if err := json.Unmarshal([]byte(MustRun(t, "rotate", "status", "-o", "json", "-c", s.Config)), &status); err != nil {
		t.Fatal(err)
	}
	if status.Rotation == nil {
		return status.Past[0].Outcome, ""
	}
	for _, g := range status.Rotation.Gates {
		waiting += strings.Join(g.Waiting, "\n") + "\n"
	}
	return status.Rotation.Phase, waiting
}

// awaitPhase waits until the rotation is in a phase, with gates that mention each of the texts.
func (s *Server) awaitPhase(t testing.TB, want string, texts ...string) {
	t.Helper()
	Eventually(t, 3*waitTimeout, "phase "+want, func() error {
		phase, waiting := s.progress(t)
		if phase == "done" && want != phase {
			t.Fatalf("the rotation is done; it should wait in %s for %q", want, texts)
		}
		ok := phase == want
		for _, text := range texts {
			ok = ok && strings.Contains(waiting, text)
		}
		if !ok {
			time.Sleep(500 * time.Millisecond) // each check starts a process
			return fmt.Errorf("in phase %s, waiting for:\n%s", phase, waiting)
		}
		return nil
	})
}

// startNodeAgentServer starts a server that watches pods, and returns the token of a node agent and the pods on its node.
func startNodeAgentServer(t *testing.T, profile map[string]string, accounts ...string) (*Server, string, []Pod) {
	k := SharedKube(t)
	ns := k.Namespace(t, "ambient")
	cluster := k.Cluster(k.ServerKubeconfig(t))
	cluster.NodeAgents = []string{ns + "/ztunnel"}
	token := k.BoundToken(t, k.RunPod(t, ns, "ztunnel", "ztunnel", ns), time.Hour, audience)
	var pods []Pod
	for _, account := range accounts {
		pods = append(pods, k.RunPod(t, ns, account, account, ns))
	}
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Profile: profile, IssuanceLog: "log",
	})
	s.Start(t)
	s.WaitReady(t)
	return s, token, pods
}

func copyFile(t testing.TB, from, to string) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, to+".new", string(data), 0o600)
	if err := os.Rename(to+".new", to); err != nil {
		t.Fatal(err)
	}
}

// dialWithRoots returns a connection that reads the roots file at each handshake, and uses TLS up to maxVersion.
func (s *Server) dialWithRoots(t testing.TB, roots string, maxVersion uint16) *grpc.ClientConn {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true, MaxVersion: maxVersion, VerifyConnection: func(cs tls.ConnectionState) error {
		options := x509.VerifyOptions{DNSName: "localhost", Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
		data, err := os.ReadFile(roots)
		if err != nil {
			return err
		}
		options.Roots.AppendCertsFromPEM(data)
		for _, c := range cs.PeerCertificates[1:] {
			options.Intermediates.AddCert(c)
		}
		_, err = cs.PeerCertificates[0].Verify(options)
		return err
	}}
	conn, err := grpc.NewClient(s.Listen, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithConnectParams(grpc.ConnectParams{
		Backoff: backoff.Config{BaseDelay: time.Second, Multiplier: 1, MaxDelay: time.Second}, MinConnectTimeout: 20 * time.Second,
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// renewer asks for one identity every 2 seconds, as ztunnel would with a short lifetime.
type renewer struct {
	failures atomic.Int64
	expiry   atomic.Pointer[time.Time] // of its last certificate
}

func startRenewer(t *testing.T, conn *grpc.ClientConn, ask Ask) *renewer {
	r := new(renewer)
	ask.FailFast = true
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); wg.Wait() })
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(2 * time.Second) {
			if leaf, err := ask.Certificate(ctx, conn); err != nil {
				r.failures.Add(1)
			} else {
				r.expiry.Store(&leaf.NotAfter)
			}
		}
	})
	Eventually(t, waitTimeout, "a first certificate", func() error {
		if r.expiry.Load() == nil {
			return fmt.Errorf("%d failures", r.failures.Load())
		}
		return nil
	})
	r.failures.Store(0)
	return r
}

var shortLived = map[string]string{"defaultTTL": "8s", "maxTTL": "30s"}

// outlive sleeps long enough that a gate would pass if it ignored clients whose certificate has expired.
func outlive(expiry time.Time) { time.Sleep(time.Until(expiry.Add(8 * time.Second))) }

func TestRotationWaitsForLockedOutClients(t *testing.T) {
	t.Parallel()
	s, token, pods := startNodeAgentServer(t, shortLived, "web", "idle")
	k := SharedKube(t)
	copied := filepath.Join(t.TempDir(), "roots.pem")
	web := pods[0].SPIFFEID(trustDomain)
	idle := pods[1].SPIFFEID(trustDomain)
	copyFile(t, s.Roots, copied)
	client := startRenewer(t, s.dialWithRoots(t, copied, 0), Ask{Token: token, Identity: web})
	conn := s.Dial(t)
	idleToken := k.BoundToken(t, pods[1], time.Hour, audience)
	mustIssue(t, conn, "before the rotation", Ask{Token: idleToken, Seconds: 30})

	MustRun(t, "rotate", "start", "--root", "-c", s.Config)
	s.awaitPhase(t, "distribute", idle)
	fetched, err := Ask{Token: idleToken}.Certificate(t.Context(), conn)
	if err != nil {
		t.Fatalf("the call that fetches the new root: %v", err)
	}
	// The sleep is required: a call within a quarter of the lifetime is not evidence, and restarts that interval.
	time.Sleep(time.Until(fetched.NotAfter)/4 + time.Millisecond)
	mustIssue(t, conn, "the call that confirms it", Ask{Token: idleToken})

	s.awaitPhase(t, "reissue", idle, "its pod is running, but its certificate expired")
	mustIssue(t, s.dialWithRoots(t, copied, 0), "a new connection with the old root", Ask{Token: token, Identity: web})
	if n := client.failures.Load(); n > 0 {
		t.Errorf("%d renewals failed before retire", n)
	}
	k.DeletePod(t, pods[1])

	// The client's connection predates the rotation. It must not count as evidence that the client can connect.
	s.awaitPhase(t, "retire", web, "rejects the server", "CA_ROOT_CA")
	outlive(*client.expiry.Load())
	s.awaitPhase(t, "retire", web, "rejects the server")
	copyFile(t, s.Roots, copied)
	s.awaitPhase(t, "done")
}

func TestMigrationWaitsForClientsThatAskByName(t *testing.T) {
	t.Parallel()
	s, token, pods := startNodeAgentServer(t, shortLived, "web")
	const next = "mesh.example"
	old := startRenewer(t, s.dialWithRoots(t, s.Roots, 0), Ask{Token: token, Identity: pods[0].SPIFFEID(trustDomain)})
	if plan := MustRun(t, "trust", "migrate", "plan", "--to", next, "-c", s.Config); !strings.Contains(plan, "--share 0") {
		t.Errorf("the plan lacks the steps for ztunnel:\n%s", plan)
	}

	MustRun(t, "trust", "migrate", "start", "--to", next, "-c", s.Config)
	s.awaitPhase(t, "issue", pods[0].SPIFFEID(trustDomain), "switch it to the new one")
	outlive(*old.expiry.Load())
	s.awaitPhase(t, "issue", "switch it to the new one")
	if n := old.failures.Load(); n > 0 {
		t.Errorf("%d renewals failed before the client moved", n)
	}

	// Like ztunnel, the client goes on asking for the old name.
	startRenewer(t, s.dialWithRoots(t, s.Roots, 0), Ask{Token: token, Identity: pods[0].SPIFFEID(next)})
	s.awaitPhase(t, "done")
	if old.failures.Load() == 0 {
		t.Error("the old name is still issued")
	}
}

func TestMinTLSVersion(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	ask := Ask{Token: k.BoundToken(t, k.RunPod(t, k.Namespace(t, "fips"), "web", "web", "node"), time.Hour, audience), FailFast: true}
	s := StartServer(t, k.StaticCluster(t))
	if _, err := ask.Create(t.Context(), s.dialWithRoots(t, s.Roots, tls.VersionTLS12)); err == nil ||
		!strings.Contains(err.Error(), "protocol version") {
		t.Errorf("TLS 1.2 with the default config: %v", err)
	}
	s.Kill()
	config, err := os.ReadFile(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, s.Config, string(config)+"minTLSVersion: 1.2\n", 0o600) // unquoted, as people write it
	s.Start(t)
	s.WaitReady(t)
	mustIssue(t, s.dialWithRoots(t, s.Roots, tls.VersionTLS12), "TLS 1.2", ask)
}
