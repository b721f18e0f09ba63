package svidfiles

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const password = "open sesame $1"

// newContent returns a chain of two, and two roots with the same subject.
func newContent(t *testing.T) Content {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "issuer", root)
	leaf := pkitest.New(t, "leaf", issuer)
	return Content{
		Chain: []*x509.Certificate{leaf.Cert, issuer.Cert}, Key: leaf.Key,
		Roots: []*x509.Certificate{root.Cert, pkitest.New(t, "root", nil).Cert},
	}
}

func newWriter(t *testing.T, dir string, r Reloader, formats ...string) *Writer {
	w, err := Open(Config{Dir: dir, Formats: formats, Password: password, Access: private, Reloader: r,
		Warn: func(err error) { t.Log(err) }})
	must(t, err)
	t.Cleanup(w.Close)
	return w
}

func TestFormats(t *testing.T) {
	dir := t.TempDir()
	c := newContent(t)
	w := newWriter(t, dir, nil, FormatPEM, FormatCombined)
	must(t, w.Write(c))
	for _, pair := range [][2]string{{chainFile, keyFile}, {combinedFile, combinedFile}} {
		got, err := tls.LoadX509KeyPair(filepath.Join(dir, pair[0]), filepath.Join(dir, pair[1]))
		if err != nil || len(got.Certificate) != 2 || !got.Leaf.Equal(c.Chain[0]) {
			t.Errorf("%v: %d certificates, %v", pair, len(got.Certificate), err)
		}
	}
	w.Close()
	w = newWriter(t, dir, nil, FormatPKCS12)
	must(t, w.Write(c))
	w.Close()
	wantNames(t, dir, "..data ..set bundle.pem crl.pem keystore.p12 truststore.p12") // no unencrypted key stays
	for _, f := range pkitest.Must(c.files([]string{FormatPEM, FormatCombined, FormatPKCS12}, password)) {
		if f.secret != (f.name == keyFile || f.name == combinedFile || f.name == keyStoreFile) {
			t.Errorf("%s: secret is %t", f.name, f.secret)
		}
	}
}

// readStore runs a program on new PKCS#12 stores, with the password in $PASSWORD.
func readStore(t *testing.T, c Content, args ...string) string {
	t.Helper()
	if args[0] == "openssl" {
		testenv.Program(t, args[0])
	} else if _, err := exec.LookPath(args[0]); err != nil { // Java is optional
		t.Skip(err)
	}
	dir := t.TempDir()
	must(t, newWriter(t, dir, nil, FormatPKCS12).Write(c))
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PASSWORD="+password, "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

func wantCount(t *testing.T, out, text string, n int) {
	t.Helper()
	if got := strings.Count(out, text); got != n {
		t.Errorf("%q occurs %d times; want %d in\n%s", text, got, n, out)
	}
}

func TestOpenSSLReadsTheStores(t *testing.T) {
	c := newContent(t)
	out := []byte(readStore(t, c, "openssl", "pkcs12", "-in", keyStoreFile, "-passin", "env:PASSWORD", "-nodes"))
	if got, err := tls.X509KeyPair(out, out); err != nil || len(got.Certificate) != 2 || !got.Leaf.Equal(c.Chain[0]) {
		t.Errorf("key store: %d certificates, %v", len(got.Certificate), err)
	}
	roots := readStore(t, c, "openssl", "pkcs12", "-in", trustStoreFile, "-passin", "env:PASSWORD", "-nodes")
	wantCount(t, roots, "BEGIN", 2)
	for _, root := range c.Roots {
		wantCount(t, roots, pkitest.PEM(&pkitest.CA{Cert: root}), 1)
	}
}

func TestJavaReadsTheStores(t *testing.T) {
	c := newContent(t)
	keytool := func(store string, args ...string) string {
		return readStore(t, c, append([]string{"keytool", "-keystore", store, "-storepass:env", "PASSWORD"}, args...)...)
	}
	wantCount(t, keytool(keyStoreFile, "-list", "-rfc"), "BEGIN CERTIFICATE", 2)
	wantCount(t, keytool(keyStoreFile, "-certreq", "-alias", "1"), "BEGIN NEW CERTIFICATE REQUEST", 1) // uses the key
	wantCount(t, keytool(trustStoreFile, "-list"), "trustedCertEntry", 2)
}

func TestReadPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	read := func(content string) (string, error) {
		must(t, os.WriteFile(path, []byte(content), 0o600))
		return ReadPassword(path)
	}
	t.Setenv(PasswordEnv, "from the environment")
	for _, content := range []string{"a b", "a b\n", "\ufeffa b \r\n\r\n", "\xff\xfea\x00 \x00b\x00\r\x00\n\x00"} {
		if got, err := read(content); got != "a b" || err != nil {
			t.Errorf("%q: got %q, %v", content, got, err)
		}
	}
	for content, want := range map[string]string{
		" \n": "empty", "# note\nhunter2": "several lines", "hunter2ä": "ASCII", strings.Repeat("hunter2", 999): "larger",
	} {
		_, err := read(content)
		if wantError(t, err, want); err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error has the password: %v", err)
		}
	}
	if got, err := ReadPassword(""); got != "from the environment" {
		t.Errorf("got %q, %v", got, err)
	}
	t.Setenv(PasswordEnv, "")
	_, err := ReadPassword("")
	wantError(t, err, "needs a password")
}
