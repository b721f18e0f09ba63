package svidfiles

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// writeExpired leaves an expired SVID of spiffe://old/web in a new directory.
func writeExpired(t *testing.T, format string) (dir string) {
	dir = t.TempDir()
	c := newContent(t)
	leaf := pkitest.New(t, "leaf", nil, pkitest.Expired, func(s *pkitest.Spec) {
		s.URIs = []*url.URL{{Scheme: "spiffe", Host: "old", Path: "/web"}}
	})
	c.Chain = []*x509.Certificate{leaf.Cert, c.Chain[1]}
	c.Key = leaf.Key
	w := newWriter(t, dir, nil, format)
	must(t, w.Write(c))
	w.Close()
	return dir
}

// wantChoice offers some paths in the trust domain "new". want is the chosen one, or a part of the error.
func wantChoice(t *testing.T, w *Writer, paths, want string) {
	t.Helper()
	ids := collect.Map(strings.Fields(paths), func(path string) spiffeid.ID {
		return spiffeid.RequireFromString("spiffe://new" + path)
	})
	i, err := w.Choose(ids)
	chosen := err == nil && ids[i].Path() == want
	refused := err != nil && want[0] != '/' && strings.Contains(err.Error(), want)
	if !chosen && !refused {
		t.Errorf("of %s, got %s, %v; want %s", paths, ids[i], err, want)
	}
}

func TestEveryFormatTellsItsIdentity(t *testing.T) {
	for _, format := range []string{FormatPEM, FormatCombined, FormatPKCS12} {
		w := newWriter(t, writeExpired(t, format), nil, FormatPEM)
		wantChoice(t, w, "/db", "have the identity /web, but the agent now offers only /db")
		wantChoice(t, w, "/db /web", "/web")
	}
	wantChoice(t, newWriter(t, writeExpired(t, FormatBundleMap), nil, FormatPEM), "/db /web", "/db") // it has no key
}

func TestARunningWriterKeepsItsIdentityWithoutTheFiles(t *testing.T) {
	w := newWriter(t, t.TempDir(), nil, FormatPEM)
	wantChoice(t, w, "/web /db", "/web")
	wantChoice(t, w, "/db", "once with --id")
}

func TestAKeystoreWithAnotherPasswordGetsOnlyASoleIdentity(t *testing.T) {
	w := newWriter(t, writeExpired(t, FormatPKCS12), nil, FormatPKCS12)
	w.cfg.Password = "another"
	wantChoice(t, w, "/db /web", "cannot read the identity")
	wantChoice(t, w, "/web", "/web")
}

func TestFilesOfAnotherOwnerOrGroupCannotSelectAKey(t *testing.T) {
	testenv.NeedRoot(t)
	for _, owner := range [][2]int{{4242, 2001}, {0, 2002}} {
		t.Run(fmt.Sprint(owner), func(t *testing.T) {
			dir := writeExpired(t, FormatPEM)
			must(t, os.Chown(filepath.Join(dir, currentLink), owner[0], owner[1]))
			w := newWriter(t, dir, nil, FormatPEM)
			w.dir.access = pkitest.Must(ParseAccess("", "", "2001"))
			wantChoice(t, w, "/db /web", "another owner or group")
			wantChoice(t, w, "/db", "another owner or group")
			wantChoice(t, w, "/web /db", "/web")
		})
	}
}
