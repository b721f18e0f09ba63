package verifiers_test

import (
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
	"github.com/chancery-project/chancery/trust/verifiers"
)

func TestSPIREConfirmsItsCells(t *testing.T) {
	spire := process.Tool(t, "spire-server")
	run := verifiers.Run
	dir := pkitest.Must(os.MkdirTemp("", "spire")) // short enough for a socket path
	defer os.RemoveAll(dir)
	host, port, _ := net.SplitHostPort(process.FreeAddr(t))
	socket := filepath.Join(dir, "api.sock")
	config := fmt.Sprintf(`
server { bind_address = %q, bind_port = %q, socket_path = %q, trust_domain = "spire.test", data_dir = %[4]q }
plugins {
  DataStore "sql" { plugin_data { database_type = "sqlite3", connection_string = "%[4]s/data.sqlite3" } }
  KeyManager "memory" { plugin_data {} }
}`, host, port, socket, dir)
	if err := os.WriteFile(filepath.Join(dir, "server.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	p := process.Start(t, process.Config{Name: "spire", Path: spire, Dir: dir, Args: []string{"run", "-config", "server.conf"}})
	defer p.Kill()
	p.WaitFor(t, process.Timeout, "is healthy", func() error { return run(t, "", spire, "healthcheck", "-socketPath", socket) })
	td := pkitest.Must(trust.ParseDomain("mesh.test"))
	verifiers.ConfirmRoots(t, verifiers.Parse("spire/1.17"), func(root *x509.Certificate) error {
		bundle := spiffebundle.FromTrust(pkitest.Must(trust.NewBundle(td, 1, []*x509.Certificate{root})), time.Hour)
		return run(t, string(pkitest.Must(bundle.Marshal())), spire,
			"bundle", "set", "-format", "spiffe", "-id", td.URI(), "-socketPath", socket)
	})
}
