package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// fileProgram is a TLS peer in the test's process that reads the files of `svid watch`, and only when it is signaled.
type fileProgram struct {
	watcher *Process
	pidFile string
	loaded  atomic.Pointer[loadedFiles]
}

type loadedFiles struct {
	pair  tls.Certificate
	pool  *x509.CertPool
	roots int
}

func startFileProgram(t *testing.T, socket, name string, sig os.Signal) *fileProgram {
	dir := t.TempDir()
	p := &fileProgram{pidFile: filepath.Join(dir, "pid")}
	signals := make(chan os.Signal, 1)
	done := make(chan struct{})
	signal.Notify(signals, sig)
	go func() {
		defer close(done)
		for range signals {
			if err := p.load(filepath.Join(dir, "tls", "..data")); err != nil {
				t.Errorf("reloading: %v", err)
			}
		}
	}()
	t.Cleanup(func() { signal.Stop(signals); close(signals); <-done })
	p.writePID(t)
	p.watcher = StartChancery(t, "watch-"+name, dir, "svid", "watch", "--socket", socket,
		"--write", filepath.Join(dir, "tls"), "--pid-file", p.pidFile, "--signal", name)
	p.waitFor(t, "the first set", func(*loadedFiles) bool { return true })
	return p
}

func (p *fileProgram) writePID(t *testing.T) {
	if err := os.WriteFile(p.pidFile, []byte(strconv.Itoa(os.Getpid())), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (p *fileProgram) load(link string) error {
	set, err := filepath.EvalSymlinks(link)
	if err != nil {
		return err
	}
	l := &loadedFiles{pool: x509.NewCertPool()}
	l.pair, err = tls.LoadX509KeyPair(filepath.Join(set, "svid.pem"), filepath.Join(set, "svid_key.pem"))
	if err != nil {
		return err
	}
	roots, err := os.ReadFile(filepath.Join(set, "bundle.pem"))
	l.pool.AppendCertsFromPEM(roots)
	l.roots = strings.Count(string(roots), "BEGIN")
	p.loaded.Store(l)
	return err
}

func (p *fileProgram) waitFor(t *testing.T, what string, is func(*loadedFiles) bool) {
	t.Helper()
	p.watcher.WaitFor(t, waitTimeout, what, func() error {
		if l := p.loaded.Load(); l == nil || !is(l) {
			return errors.New("not loaded")
		}
		return nil
	})
}

// config verifies peers against the loaded roots. SVIDs have no host name to check.
func (p *fileProgram) config() *tls.Config {
	l := p.loaded.Load()
	return &tls.Config{
		Certificates: []tls.Certificate{l.pair}, ClientAuth: tls.RequireAnyClientCert, InsecureSkipVerify: true,
		SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			issuers := x509.NewCertPool()
			for _, c := range s.PeerCertificates[1:] {
				issuers.AddCert(c)
			}
			_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: l.pool, Intermediates: issuers})
			return err
		},
	}
}

// keepShakingHands does mTLS between two programs until the returned function is called.
func keepShakingHands(t *testing.T, client, server *fileProgram) (stop func() (handshakes int)) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	n := 0
	wg.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil && !t.Failed(); <-tick {
			a, b := net.Pipe()
			_ = a.SetDeadline(time.Now().Add(10 * time.Second))
			served := make(chan error)
			go func() { err := tls.Server(b, server.config()).Handshake(); b.Close(); served <- err }()
			err := tls.Client(a, client.config()).Handshake()
			a.Close()
			if err := errors.Join(err, <-served); err != nil {
				t.Errorf("handshake %d: %v", n, err)
			}
			n++
		}
	})
	stop = func() int { cancel(); wg.Wait(); return n }
	t.Cleanup(func() { stop() })
	return stop
}

// TestFiles runs its subtests in sequence, because they share this process's signals.
func TestFiles(t *testing.T) {
	t.Parallel()
	skipShort(t)
	t.Run("mTLS through renewals and a migration", filesKeepMTLS)
	t.Run("a failed reload holds the gate", failedReloadHoldsTheGate)
}

func filesKeepMTLS(t *testing.T) {
	dir := SocketDir(t)
	startDev(t, dir, "--svid-ttl", "10s")
	socket := filepath.Join(dir, "agent.sock")
	config := filepath.Join(dir, "server.yaml")
	client := startFileProgram(t, socket, "USR1", syscall.SIGUSR1)
	server := startFileProgram(t, socket, "USR2", syscall.SIGUSR2)
	stop := keepShakingHands(t, client, server)
	first := server.loaded.Load()
	server.waitFor(t, "a renewal", func(l *loadedFiles) bool { return !l.pair.Leaf.Equal(first.pair.Leaf) })

	MustRun(t, "trust", "migrate", "start", "--to", "mesh.example", "-c", config)
	server.waitFor(t, "the roots of both trust domains", func(l *loadedFiles) bool { return l.roots == 2 })
	skipTokens(t, config, func() {})
	for _, p := range []*fileProgram{client, server} {
		p.waitFor(t, "only the new trust domain", func(l *loadedFiles) bool {
			return l.roots == 1 && l.pair.Leaf.URIs[0].Host == "mesh.example"
		})
	}
	if server.loaded.Load().pool.Equal(first.pool) {
		t.Error("the old root is still trusted")
	}
	t.Logf("%d handshakes", stop())
	if log := client.watcher.Log() + server.watcher.Log(); strings.Contains(log, "chancery:") {
		t.Errorf("a watcher reported a failure:\n%s", log)
	}
}

func failedReloadHoldsTheGate(t *testing.T) {
	dir := SocketDir(t)
	dev := startDev(t, dir, "--svid-ttl", "1h")
	config := filepath.Join(dir, "server.yaml")
	p := startFileProgram(t, filepath.Join(dir, "agent.sock"), "USR1", syscall.SIGUSR1)
	writeFile(t, p.pidFile, "web", 0o600) // a missing file would mean that the program is stopped
	MustRun(t, "trust", "migrate", "start", "--to", "mesh.example", "--share", "0", "-c", config)
	statusHas := func(texts ...string) {
		t.Helper()
		dev.WaitFor(t, waitTimeout, fmt.Sprint("a status with ", texts), func() error {
			status := MustRun(t, "trust", "migrate", "status", "-c", config, "-o", "json")
			for _, text := range texts {
				if !strings.Contains(status, text) {
					return errors.New(status)
				}
			}
			return nil
		})
	}
	statusHas(`"phase": "distribute"`, "the reload failed: pid file")
	p.watcher.WaitLog(t, waitTimeout, "; retrying in ")
	Run(t, "", "trust", "migrate", "pause", "-c", config) // the failure may have paused it already
	MustRun(t, "trust", "migrate", "resume", "--ignore-failures", "-c", config)
	statusHas(`"phase": "distribute"`, "the reload failed: pid file")
	p.writePID(t)
	statusHas(`"phase": "issue"`)
	p.waitFor(t, "the roots of both trust domains", func(l *loadedFiles) bool { return l.roots == 2 })
}
