package svid

import (
	"bufio"
	"context"
	"crypto/x509"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// serveViews runs an agent's socket that serves the view last given to the returned function.
func serveViews(t *testing.T, path string) (set func(*sds.View)) {
	var mu sync.Mutex
	view := &sds.View{}
	changed := make(chan struct{})
	server := pkitest.Must(sds.NewServer(sds.Config{Attest: func(context.Context, socket.Peer) (sds.Source, error) {
		return func() (*sds.View, <-chan struct{}) {
			mu.Lock()
			defer mu.Unlock()
			return view, changed
		}, nil
	}}))
	listener := pkitest.Must(net.Listen("unix", path))
	done := make(chan error)
	go func() { done <- server.Run(t.Context(), listener) }()
	t.Cleanup(func() { <-done })
	return func(v *sds.View) {
		mu.Lock()
		defer mu.Unlock()
		close(changed)
		view = v
		changed = make(chan struct{})
	}
}

func viewOf(t *testing.T, path string) *sds.View {
	id := pkitest.Must(trust.ParseID("spiffe://example.org" + path))
	root := pkitest.New(t, "root", nil)
	leaf := pkitest.New(t, "leaf", root, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = []*url.URL{pkitest.Must(url.Parse(id.String()))}
	})
	bundle := pkitest.Must(trust.NewBundle(id.Domain(), 1, []*x509.Certificate{root.Cert}))
	return &sds.View{Bundles: []*trust.Bundle{bundle},
		Identities: []*trust.Identity{{ID: id, Key: leaf.Key, Chain: []*x509.Certificate{leaf.Cert}, Bundle: bundle}}}
}

func TestWatchReportsFailuresAndRecovers(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("NOTIFY_SOCKET", "notify")
	systemd := pkitest.Must(net.ListenPacket("unixgram", "notify"))
	defer systemd.Close()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	deadline := time.Now().Add(wait.Limit)
	_ = r.SetReadDeadline(deadline)
	_ = systemd.SetReadDeadline(deadline)
	lines := bufio.NewScanner(r)
	expect := func(text string) {
		t.Helper()
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return
			}
		}
		t.Fatalf("no line has %q: %v", text, lines.Err())
	}
	if err := os.WriteFile("svid.pem", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(pkitest.Must(os.MkdirTemp("", "svid")), "agent.sock") // short enough for a socket
	defer os.RemoveAll(filepath.Dir(socket))
	serve := serveViews(t, socket)
	cmd := Command()
	done := make(chan error)
	cmd.SetArgs([]string{"watch", "--socket", socket, "--write", dir, "--id", "/web", "--", "echo", "reloaded"})
	cmd.SetOut(io.Discard)
	cmd.SetErr(w)
	ctx, stop := context.WithCancel(t.Context())
	go func() { done <- cmd.ExecuteContext(ctx) }()
	defer func() {
		if stop(); <-done != nil {
			t.Error("the watcher failed")
		}
	}()

	serve(viewOf(t, "/web"))
	expect("svid.pem already exists")
	unblocked := time.Now()
	if err := os.Remove("svid.pem"); err != nil {
		t.Fatal(err)
	}
	expect("reloaded")
	message := make([]byte, 100)
	if n, _, err := systemd.ReadFrom(message); string(message[:n]) != "READY=1" {
		t.Errorf("systemd got %q, %v", message[:n], err)
	}
	if time.Since(unblocked) < crlGrace {
		t.Error("the writer was ready with an empty crl.pem, and did not wait for the CRLs")
	}
	written := string(pkitest.Must(os.ReadFile("svid.pem")))
	serve(viewOf(t, "/other"))
	expect(`no identity matches --id "/web"`)
	serve(&sds.View{})
	expect("the identity was withdrawn")
	if string(pkitest.Must(os.ReadFile("svid.pem"))) != written {
		t.Error("the files changed without a matching identity")
	}
	serve(viewOf(t, "/web"))
	expect("reloaded")
}

func TestAFetchThatOnlyPrintsIsNoWriter(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "sock")
	serveViews(t, socket)(viewOf(t, "/web"))
	r := response{X509Context: pkitest.Must(workloadapi.FetchX509Context(t.Context(),
		workloadapi.WithAddr("unix://"+socket)))}
	var got string
	record := func(_ context.Context, _ string, q, _ any, _ *grpc.ClientConn, _ grpc.UnaryInvoker,
		_ ...grpc.CallOption) error {
		got = q.(*delivery.AcknowledgeRequest).GetUnconfirmed()
		return nil
	}
	conn := pkitest.Must(grpc.NewClient("unix://"+socket, grpc.WithUnaryInterceptor(record),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	r.conn = conn
	r.details = new(delivery.DeliveryDetails)
	s := &sink{flags: &flags{format: "pem"}, out: io.Discard, stderr: io.Discard}
	if err := s.job(t.Context(), r)(); err != nil || got != "it only printed its SVID, for an unknown program" {
		t.Errorf("it acknowledged with %q: %v", got, err)
	}
}
