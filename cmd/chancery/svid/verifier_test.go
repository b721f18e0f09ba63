package svid

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// The SVID has an ML-DSA key, which go-spiffe's client cannot load.
func TestTheAgentLearnsTheVerifier(t *testing.T) {
	t.Chdir(t.TempDir())
	view := viewOf(t, "/web")
	root := pkitest.New(t, "root", nil)
	id := view.Identities[0]
	leaf := pkitest.New(t, "leaf", root, func(s *pkitest.Spec) {
		s.Key = pkitest.Must(ca.GenerateKey(ca.MLDSA65))
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = id.Leaf().URIs
	})
	id.Key = leaf.Key
	id.Chain = []*x509.Certificate{leaf.Cert}
	key := string(pkitest.Must(trust.EncodeKey(leaf.Key)))

	for args, want := range map[string]string{
		"":                                     verifiers.Self().ID(), // the key stays in the process
		"-o pem":                               "",
		"--write tls":                          "",
		"--write tls --verifier openssl/3.5.1": "openssl/3.5",
		"-o pem --verifier go-spiffe/2.9":      "go-spiffe/2.9",
	} {
		socket, table := serveRecorded(t, view)
		ctx, stop := context.WithCancel(t.Context())
		lines := make(lineWriter, 10)
		done := make(chan error)
		go func() {
			done <- runSVID(ctx, lines, append([]string{"watch", "--socket", socket}, strings.Fields(args)...)...)
		}()
		printed := ""
		for !strings.Contains(printed, "serial") && !strings.Contains(printed, key) {
			select {
			case line := <-lines:
				printed += line
			case <-time.After(wait.Limit):
				t.Fatalf("%q: no SVID is printed: %s", args, printed)
			}
		}
		if got := table.State(1).Details; len(got) != 1 || got[0].Verifier != want {
			t.Errorf("%q: the agent has %+v; want the verifier %q", args, got, want)
		}
		stop()
		<-done
	}
	if got := pkitest.Must(os.ReadFile("tls/svid_key.pem")); string(got) != key {
		t.Error("the file does not have the SVID's key")
	}
	err := runSVID(t.Context(), new(bytes.Buffer), "fetch", "--verifier", "nginx/1.0")
	if !strings.Contains(fmt.Sprint(err), "PROGRAM/MAJOR.MINOR") {
		t.Errorf("a program that the table lacks: %v", err)
	}
}

// serveRecorded serves a view, and records the callers.
func serveRecorded(t *testing.T, view *sds.View) (path string, _ *consumers.Table) {
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	t.Cleanup(func() { os.RemoveAll(dir) })
	table := pkitest.Must(consumers.Open(consumers.Config{File: filepath.Join(dir, "consumers")}))
	server := pkitest.Must(sds.NewServer(sds.Config{
		Consumers: table,
		Attest: func(context.Context, socket.Peer) (sds.Source, error) {
			return func() (*sds.View, <-chan struct{}) { return view, nil }, nil
		},
	}))
	path = filepath.Join(dir, "agent.sock")
	listener := pkitest.Must(net.Listen("unix", path))
	done := make(chan error)
	go func() { done <- server.Run(t.Context(), listener) }()
	t.Cleanup(func() { <-done; table.Close() })
	return path, table
}
