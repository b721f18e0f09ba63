package svid

import (
	"context"
	"crypto/x509"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/credentials/tls/certprovider/pemfile"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestGRPCReadsTheBundleMap(t *testing.T) {
	t.Chdir(t.TempDir())
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "agent.sock")
	view := viewOf(t, "/web")
	own := view.Identities[0].Bundle.Roots()
	foreign := []*x509.Certificate{pkitest.New(t, "partner", nil).Cert}
	serveViews(t, socket)(&sds.View{Identities: view.Identities, Bundles: []*trust.Bundle{
		view.Identities[0].Bundle, pkitest.Must(trust.NewBundle(pkitest.Must(trust.ParseDomain("b.org")), 1, foreign)),
	}})
	err := runSVID(t.Context(), io.Discard, "fetch", "--socket", socket, "--write", "tls", "--format", "pem,bundlemap")
	if err != nil {
		t.Fatal(err)
	}

	watcher := pkitest.Must(pemfile.NewProvider(pemfile.Options{
		CertFile: "tls/svid.pem", KeyFile: "tls/svid_key.pem", SPIFFEBundleMapFile: "tls/bundle_map.json",
	}))
	defer watcher.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // it waits forever for a map that it can parse
	defer cancel()
	domains := pkitest.Must(watcher.KeyMaterial(ctx)).SPIFFEBundleMap
	if len(domains) != 2 {
		t.Fatalf("the map has %d trust domains", len(domains))
	}
	for name, want := range map[string][]*x509.Certificate{"example.org": own, "b.org": foreign} {
		if b := domains[name]; b == nil || !slices.EqualFunc(b.X509Authorities(), want, (*x509.Certificate).Equal) {
			t.Errorf("the map has other roots for %s", name)
		}
	}
	if flat := pkitest.Must(os.ReadFile("tls/bundle.pem")); !slices.Equal(flat, trust.EncodeCertificates(own...)) {
		t.Error("bundle.pem must have only the roots of the SVID's trust domain")
	}
}
