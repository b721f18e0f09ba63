package e2e

import (
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// awaitLeaf waits until the default SVID has a key type and a common name.
func (a *machineAgent) awaitLeaf(t *testing.T, keyType ca.KeyType, commonName string) {
	t.Helper()
	Eventually(t, waitTimeout, fmt.Sprintf("the SVID has a %s key and the name %q", keyType, commonName), func() error {
		svid, err := workloadapi.FetchX509SVID(t.Context(), workloadapi.WithAddr("unix://"+a.socket))
		if err != nil {
			return err
		}
		return hasKeyAndName(svid.Certificates[0], keyType, commonName)
	})
}

func hasKeyAndName(leaf *x509.Certificate, keyType ca.KeyType, commonName string) error {
	if got, _ := ca.TypeOf(leaf.PublicKey); got != keyType || leaf.Subject.CommonName != commonName {
		return fmt.Errorf("it has a %s key and the subject %q", got, leaf.Subject)
	}
	return nil
}

func TestARegistrationChoosesItsKeyType(t *testing.T) {
	t.Parallel()
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{}), "vm")
	create := []string{"registration", "create", "--machine=vm", "--id=/db", fmt.Sprint("--selector=uid:", os.Getuid())}
	for flag, want := range map[string]string{
		"--key-type=ed25519": "use p256, p384 or rsa", "--common-name=spiffe:ns:shop:sa:web": "is invalid",
	} {
		_, stderr, _ := Run(t, "", append(create, flag, "-c", a.server.Config)...)
		check(t, contains(stderr, want))
	}
	a.admin(t, append(create, "--key-type=rsa")...)
	a.awaitLeaf(t, ca.RSA, "spiffe:db")
	check(t, contains(a.admin(t, "registration", "list"), "key=rsa"))

	file := a.server.Dir + "/registrations.json"
	listed := a.admin(t, "registration", "list", "-o", "json")
	for _, tc := range []struct {
		written string
		want    ca.KeyType
	}{{`"p384"`, ca.P384}, {`""`, ca.P256}} {
		writeFile(t, file, strings.Replace(listed, `"rsa"`, tc.written, 1), 0o600)
		check(t, contains(a.admin(t, "registration", "apply", "-f", file), "1 updated"))
		a.awaitLeaf(t, tc.want, "spiffe:db")
	}
}

func TestAnExistingInstallationTurnsOnDerivedNames(t *testing.T) {
	t.Parallel()
	s := NewServer(t, serverYAML{})
	stored := pkitest.Must(pkitest.Must(server.Load(s.Config, extensions.Server())).Storage.OpenState(t.Context()))
	check(t, replica.Change(t.Context(), stored.Store, stored.Sealer, func(d *document.Document) error {
		d.DerivedNames = false
		return nil
	}))
	stored.Store.Close()
	s.Start(t)
	s.WaitReady(t)
	a := joinMachineAgent(t, s, "vm")
	id := a.register(t, "/db", fmt.Sprint("uid:", os.Getuid()))
	a.awaitLeaf(t, ca.P256, "")
	a.admin(t, "registration", "update", id, "--dns-name", "db.example.org")
	a.awaitLeaf(t, ca.P256, "db.example.org")

	s.Kill()
	s.yaml.DefaultCommonName = "derived"
	s.writeConfig(t)
	s.Start(t)
	s.WaitReady(t)
	a.admin(t, "rotate", "start", "--issuer", "--now")
	a.awaitLeaf(t, ca.P256, "spiffe:db")
}

func TestAnAdminCertificateHasTheChosenKeyTypeAndNoSubject(t *testing.T) {
	t.Parallel()
	admins := []string{"spiffe://" + trustDomain + "/admin/alice"}
	s := startMachineServer(t, serverYAML{AdminListen: process.FreeAddr(t), Admins: admins})
	dir := t.TempDir() + "/alice"
	create := []string{"admin-cert", "create", "/admin/alice", "--write", dir, "-c", s.Config, "--key-type"}
	MustRun(t, append(create, "p384")...)
	check(t, hasKeyAndName(keyPair(t, dir).Leaf, ca.P384, ""))
	_, stderr, _ := Run(t, "", append(create, "rsa")...)
	check(t, contains(stderr, "has another type"))
}
