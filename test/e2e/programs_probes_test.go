package e2e

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// MariaDB counts errors only for an address with a name, so the test runs again in namespaces that have one.
func TestProgramsDoNotBlockTheirProbes(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	testenv.NeedPrivileges(t)
	testenv.Program(t, "ip")
	const ip, inside, limit = "192.0.2.7", "CHANCERY_TEST_OWN_ADDRESS", 3
	tool := Tool(t, "mariadb")
	p := &program{t: t, id: "mariadb", dir: t.TempDir()}
	if os.Getenv(inside) == "" {
		writeFile(t, p.file("hosts"), "127.0.0.1 localhost\n"+ip+" db.example.org\n", 0o644)
		cmd := exec.Command("unshare", "-nm", "sh", "-ec",
			`mount --bind "$0" /etc/hosts; ip link set lo up; ip addr add `+ip+` dev lo; exec "$@"`,
			p.file("hosts"), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), inside+"=1")
		out, _ := cmd.CombinedOutput()
		check(t, contains(string(out), "--- PASS: "+t.Name()))
		return
	}
	root := pkitest.New(t, "root", nil)
	leaf := pkitest.New(t, "db", root, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
	})
	der := pkitest.Must(x509.MarshalPKCS8PrivateKey(leaf.Key))
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	writeFile(t, p.file("own.pem"), pkitest.PEM(leaf)+string(key), 0o600)
	writeFile(t, p.file("root.pem"), pkitest.PEM(root), 0o600)
	mariadbSetup.prepare(p)
	t.Cleanup(p.stop)
	p.launch(tool, mariadbServer(p, "mariadbd", "--bind-address="+ip, fmt.Sprint("--max-connect-errors=", limit),
		"--socket="+p.file("db.sock"), "--init-file="+p.file("init.sql"), "--ssl-cert="+p.file("own.pem"),
		"--ssl-key="+p.file("own.pem"), "--ssl-ca="+p.file("root.pem"))...)
	p.process.WaitFor(t, waitTimeout, "answers", func() error {
		return p.run(t.Context(), mariadbStatement(p, "DO 1")...)
	})

	try := func(onHost bool, chain ...*x509.Certificate) tlsprobe.Result {
		e := tlsprobe.Endpoint{Protocol: tlsprobe.MySQL, Address: netip.MustParseAddrPort(ip + ":3306"), OnHost: onHost}
		return e.Try(t.Context(), chain, leaf.Key)
	}
	control := pkitest.Must(tlsprobe.Untrusted(leaf.Cert))
	for range 5 * limit {
		if r := try(true, control...); r.Refusal() != unknownCA {
			t.Fatalf("a machine's agent with an untrusted certificate: %+v", r)
		}
		if r := try(false, leaf.Cert); !r.Accepted() {
			t.Fatalf("a node agent with a trusted certificate: %+v", r)
		}
	}
	Eventually(t, waitTimeout, "the handshakes that tlsprobe.Lockout paces do block the address", func() error {
		return contains(fmt.Sprint(try(false, control...).Err), "error 1129")
	})
}
