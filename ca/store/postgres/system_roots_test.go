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
)

// Anybody can get a certificate under the system's roots, so with only those roots verify-ca checks the host name too.
// A process reads them once, so the checks run in a child whose only root is the database's CA.
func TestTheSystemsRootsVouchOnlyForTheNamedHost(t *testing.T) {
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
	postgres.SetSystemBundles(ca)
	link, own := filepath.Join(t.TempDir(), "link.pem"), filepath.Join(t.TempDir(), "db-ca.pem")
	root, err := os.ReadFile(ca)
	if err = errors.Join(err, os.Symlink(ca, link), os.WriteFile(own, root, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		query, variable string
		anyHost         bool
	}{
		{query: "sslmode=verify-ca"},
		{query: "sslmode=verify-ca&sslsni=0"},
		{query: "sslmode=verify-ca&sslrootcert=system"},
		{query: "sslmode=verify-ca&sslrootcert=" + ca},
		{query: "sslmode=verify-ca&sslrootcert=" + link},
		{query: "sslmode=verify-ca", variable: ca},
		{query: "sslmode=verify-full"},
		{query: "sslmode=verify-ca&sslrootcert=" + own, anyHost: true},
		{query: "sslmode=verify-ca&sslrootcert=" + own, variable: ca, anyHost: true},
		{query: "sslmode=verify-ca", variable: own, anyHost: true},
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
