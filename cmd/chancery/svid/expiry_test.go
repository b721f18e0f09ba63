package svid

import (
	"bytes"
	"crypto/x509"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// expiring returns an identity of two hours that expires after a time, which may be negative.
func expiring(t *testing.T, path string, left time.Duration) *trust.Identity {
	id := viewOf(t, path).Identities[0]
	leaf := pkitest.New(t, "leaf", pkitest.New(t, "root", nil), func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = []*url.URL{id.Leaf().URIs[0]}
		s.NotBefore = time.Now().Add(left - 2*time.Hour)
		s.NotAfter = time.Now().Add(left)
	})
	return &trust.Identity{ID: id.ID, Key: leaf.Key, Chain: []*x509.Certificate{leaf.Cert}, Bundle: id.Bundle}
}

func serveIdentities(t *testing.T, ids ...*trust.Identity) (socket string) {
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket = filepath.Join(dir, "agent.sock")
	serveViews(t, socket)(&sds.View{Identities: ids, Bundles: []*trust.Bundle{ids[0].Bundle}})
	return socket
}

func TestFetchNeverDeliversAnExpiredSVID(t *testing.T) {
	t.Chdir(t.TempDir())
	old := expiring(t, "/old", -time.Minute)
	valid := expiring(t, "/valid", time.Hour)
	future := expiring(t, "/old", 3*time.Hour)
	fetch := func(socket string, args ...string) (stdout, stderr string, err error) {
		var out, warnings bytes.Buffer
		cmd := Command()
		cmd.SilenceUsage = true
		cmd.SetArgs(append([]string{"fetch", "--socket", socket}, args...))
		cmd.SetOut(&out)
		cmd.SetErr(&warnings)
		err = cmd.ExecuteContext(t.Context())
		return out.String(), warnings.String(), err
	}
	for socket, want := range map[string]string{
		serveIdentities(t, old):           "has no valid SVID: the SVID expired at", // the agent refuses
		serveIdentities(t, old, valid):    "the SVID of spiffe://example.org/old expired at",
		serveIdentities(t, future):        "the SVID is not valid before",
		serveIdentities(t, future, valid): "the SVID of spiffe://example.org/old is not valid before",
	} {
		for _, args := range []string{"-o text", "-o json", "-o pem", "--id /old", "--write tls -- touch reloaded"} {
			out, _, err := fetch(socket, strings.Fields(args)...)
			if err == nil || !strings.Contains(err.Error(), want) || out != "" {
				t.Errorf("%s: printed %q, error %v; want %q", args, out, err, want)
			}
		}
	}
	if files := pkitest.Must(os.ReadDir(".")); len(files) > 0 {
		t.Errorf("wrote %v", files)
	}
	out, warnings, err := fetch(serveIdentities(t, valid, old))
	if err != nil || !strings.Contains(out, "/valid") || strings.Contains(out, "/old") ||
		!strings.Contains(warnings, "/old expired") {
		t.Errorf("with a valid default: %q, %q, %v", out, warnings, err)
	}
}

type lineWriter chan string

func (w lineWriter) Write(p []byte) (int, error) {
	select {
	case w <- string(p):
	default:
	}
	return len(p), nil
}

func TestWatchWarnsAtExpiry(t *testing.T) {
	cmd := Command()
	warnings := make(lineWriter, 1)
	done := make(chan struct{})
	cmd.SetArgs([]string{"watch", "--socket", serveIdentities(t, expiring(t, "/web", 2*time.Second))})
	cmd.SetOut(io.Discard)
	cmd.SetErr(warnings)
	go func() {
		defer close(done)
		_ = cmd.ExecuteContext(t.Context())
	}()
	t.Cleanup(func() { <-done })
	if line := <-warnings; !strings.Contains(line, "expired at") {
		t.Errorf("warned %q", line)
	}
}
