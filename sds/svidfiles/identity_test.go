package svidfiles

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

// offerOf returns the offer of some paths. "/machine" is the machine's identity, "/pod" a pod's, and the others are
// registered. One that ends in "?" has no SVID.
func offerOf(paths string) (o Offer) {
	for path := range strings.FieldsSeq(paths) {
		path, missing := strings.CutSuffix(path, "?")
		if !missing {
			o.Paths = append(o.Paths, path)
		}
		if path == "/machine" {
			o.Machine = path
		} else if path != "/pod" {
			o.Registered = append(o.Registered, path)
		}
	}
	return o
}

// wantChoice offers some paths. want is the chosen one, or a part of the error.
func wantChoice(t *testing.T, w *Writer, paths, want string) {
	t.Helper()
	o := offerOf(paths)
	i, err := w.Choose(o)
	chosen := err == nil && o.Paths[i] == want
	refused := err != nil && want[0] != '/' && strings.Contains(err.Error(), want)
	if !chosen && !refused {
		t.Errorf("of %s, got %s, %v; want %s", paths, o.Paths[i], err, want)
	}
}

func TestTheIdentityOfAnEmptyDirectory(t *testing.T) {
	group := func(c *Config) { c.Access = pkitest.Must(ParseAccess("", "", "2001")) }
	keyMode := func(c *Config) { c.Access = pkitest.Must(ParseAccess("", "640", "")) }
	privateKey := func(c *Config) { c.Access = pkitest.Must(ParseAccess("644", "600", "2001")) }
	noKey := func(c *Config) { group(c); c.Formats = []string{FormatBundleMap} }
	volume := func(c *Config) { group(c); c.Volume = true }
	usual := func(*Config) {}
	for _, c := range []struct {
		configure     func(*Config)
		offered, want string
	}{
		{usual, "/machine", "/machine"}, // as for a CI job or a person
		{privateKey, "/machine", "/machine"},
		{noKey, "/machine", "/machine"},
		{group, "/machine", "create a registration, or pass --id /machine"},
		{keyMode, "/machine", "create a registration"},
		{group, "/pod", "/pod"},
		{group, "/web /pod", "/web"},
		{group, "/web /machine", "/web"},
		{usual, "/machine /web", "/web"},
		{usual, "/web? /machine", "no SVID for the registered identity /web"},
		{usual, "/web /db /machine", "pass --id with one of /web, /db"},
		{usual, "/web? /db", "pass --id with one of /web, /db"},
		{noKey, "/web /db", "/web"},
		{volume, "/web /db /pod", "/web"},
	} {
		w := newWriter(t, t.TempDir(), nil, FormatPEM)
		c.configure(&w.cfg)
		wantChoice(t, w, c.offered, c.want)
	}
}

func TestAGroupGetsTheMachinesKeyNeitherFirstNorAgain(t *testing.T) {
	shared := pkitest.Must(ParseAccess("", "640", ""))
	w := newWriter(t, t.TempDir(), nil, FormatPEM)
	w.cfg.Access = shared
	wantChoice(t, w, "/machine", "create a registration")
	wantChoice(t, w, "/web /machine", "/web")

	w = newWriter(t, writeExpired(t, FormatPEM), nil, FormatPEM)
	ofMachine := Offer{Paths: []string{"/db", "/web"}, Registered: []string{"/db"}, Machine: "/web"}
	if i, err := w.Choose(ofMachine); i != 1 || err != nil {
		t.Errorf("a private directory does not keep the machine's identity: %d, %v", i, err)
	}
	w.cfg.Access = shared
	_, err := w.Choose(ofMachine)
	wantError(t, err, "the files have the identity of the machine itself")
}

func TestWhichWritersChooseAfterAReboot(t *testing.T) {
	pem := []string{FormatPEM}
	for _, c := range []struct {
		Config
		want bool
	}{
		{Config{Dir: "/run/tls", Formats: pem}, true},
		{Config{Dir: t.TempDir(), Formats: pem}, true},
		{Config{Dir: "/var/lib/web/tls", Formats: pem}, false},
		{Config{Dir: "/runner/tls", Formats: pem}, false},
		{Config{Dir: "/run/tls", Formats: pem, Volume: true}, false},
		{Config{Dir: "/run/tls", Formats: []string{FormatBundleMap}}, false},
	} {
		if got := c.ChoosesAfterReboot(); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestEveryFormatTellsItsIdentity(t *testing.T) {
	for _, format := range []string{FormatPEM, FormatCombined, FormatPKCS12} {
		w := newWriter(t, writeExpired(t, format), nil, FormatPEM)
		wantChoice(t, w, "/db", "have the identity /web, but the agent now offers only /db")
		wantChoice(t, w, "/db /web", "/web")
	}
	wantChoice(t, newWriter(t, writeExpired(t, FormatBundleMap), nil, FormatPEM), "/db", "/db") // it has no key
}

func TestARunningWriterKeepsItsIdentityWithoutTheFiles(t *testing.T) {
	w := newWriter(t, t.TempDir(), nil, FormatPEM)
	wantChoice(t, w, "/web", "/web")
	wantChoice(t, w, "/db /web", "/web")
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
			wantChoice(t, w, "/web /db", "another owner or group")
			wantChoice(t, w, "/web /machine", "/web")
		})
	}
}
