package postgres_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/postgres"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Anybody can get a certificate under the system's roots, so with only those roots verify-ca checks the host name too.
// A process reads them once, so the checks run in a child whose only root is the database's CA.
func TestTheSystemsRootsVerifyOnlyTheNamedHost(t *testing.T) {
	if port := os.Getenv("POSTGRES_TEST_PORT"); port != "" {
		checkSystemRoots(t, port, os.Getenv("SSL_CERT_FILE"))
		return
	}
	c := pgtest.New(t)
	ca := c.TLS(t)
	c.Exec(t, "postgres", "ALTER ROLE admin PASSWORD 'right'")
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), fmt.Sprint("POSTGRES_TEST_PORT=", c.Port), "PGPASSWORD=right", "PGSSLROOTCERT=",
		"SSL_CERT_FILE="+ca, "SSL_CERT_DIR="+t.TempDir(), "HOME="+t.TempDir())
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Errorf("%v:\n%s", err, out)
	}
}

// checkSystemRoots connects to a database whose certificate names localhost, and not its address.
func checkSystemRoots(t *testing.T, port, ca string) {
	bundle := func(others int, name string) string {
		text := string(pkitest.Must(os.ReadFile(ca)))
		for i := range others {
			text += pkitest.PEM(pkitest.New(t, fmt.Sprint(name, i), nil))
		}
		file := filepath.Join(t.TempDir(), "roots.pem")
		pkitest.Must(0, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	public := bundle(100, "ISRG Root X")
	for _, c := range []struct {
		query, variable string
		anyHost         bool
	}{
		{query: "sslmode=verify-ca"},
		{query: "sslmode=verify-ca&sslsni=0"},
		{query: "sslmode=verify-ca&sslrootcert=system"},
		{query: "sslmode=verify-ca&sslrootcert=" + public},
		{query: "sslmode=verify-ca", variable: public},
		{query: "sslmode=verify-full"},
		{query: "sslmode=verify-ca&sslrootcert=" + ca, anyHost: true},
		{query: "sslmode=verify-ca&sslrootcert=" + ca, variable: public, anyHost: true},
		{query: "sslmode=verify-ca", variable: ca, anyHost: true},
		{query: "sslmode=verify-ca&sslrootcert=" + bundle(100, "A provider's region "), anyHost: true},
		{query: "sslmode=verify-ca&sslrootcert=" + bundle(2, "ISRG Root X"), anyHost: true},
	} {
		t.Setenv("PGSSLROOTCERT", c.variable)
		for _, host := range []string{"localhost", "127.0.0.1"} {
			url := fmt.Sprintf("postgres://admin@%s:%s/postgres?%s", host, port, c.query)
			_, err := postgres.Open(t.Context(), postgres.Config{URL: url})
			loggedIn := errors.Is(err, store.ErrMissing)
			hasRemedies := strings.Contains(fmt.Sprint(err), "a host in url that the certificate names") &&
				strings.Contains(fmt.Sprint(err), "point sslrootcert at")
			if want := host == "localhost" || c.anyHost; loggedIn != want || hasRemedies == want {
				t.Errorf("%s with PGSSLROOTCERT=%s: %v", url, c.variable, err)
			}
		}
	}
}
