package e2e

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestNewRootBesideNginxWithCRLs moves nginx from one external root to another, whose CRL is missing at first.
func TestNewRootBesideNginxWithCRLs(t *testing.T) {
	if !process.Full() {
		t.Skip("it waits for a finding and a whole rotation")
	}
	t.Parallel()
	nginx := Tool(t, "nginx")
	dir := SocketDir(t)
	address := process.FreeAddr(t)
	first := authority(t, "first", p256(t), nil)
	second := authority(t, "second", p256(t), nil)
	// entry returns an entry of `siblings` with some roots and their CRLs.
	entry := func(name string, roots ...*testCA) string {
		list := &x509.RevocationList{
			Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Minute), NextUpdate: time.Now().Add(time.Hour),
		}
		var ders [][]byte
		for _, root := range roots {
			ders = append(ders, pkitest.Must(x509.CreateRevocationList(rand.Reader, list, root.cert, root.key)))
		}
		file := filepath.Join(dir, name+".pem")
		writeFile(t, file, string(pki.EncodeCRLs(ders))+certsPEM(roots...), 0o600)
		return fmt.Sprintf("{name: %s, files: [%s]}", name, file)
	}
	server := startSiblingCA(t, first, "east")
	agent := server.agent(t, "web")
	watcher := StartChancery(t, "watch", dir, "svid", "watch", "--socket", agent.Socket, "--write", "tls",
		"--pid-file", "nginx.pid")
	watcher.WaitLog(t, waitTimeout, `has no current CRL of "CN=first`)
	server.says(t, `their crl.pem lacks the CRL of "CN=first`, "doctor", "-o", "text")
	if out, _, _ := Run(t, "", "status", "-c", server.Config); strings.Contains(out, "crl.pem") {
		t.Errorf("no program has read the file:\n%s", out)
	}

	writeFile(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(crlNginxConfig, address), 0o600)
	StartProcess(t, ProcessConfig{Name: "nginx", Path: nginx, Dir: dir,
		Args: []string{"-p", dir, "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf")}})
	server.says(t, "has a program that reads crl.pem", "status", "-o", "json")
	server.says(t, "or give these programs no CRL file", "status", "-o", "json")
	serves := func(when string) {
		t.Helper()
		Eventually(t, waitTimeout, when, func() error {
			var p fileProgram
			if err := p.load(filepath.Join(dir, "tls", "..data")); err != nil {
				return err
			}
			out, _, _ := Run(t, "", "status", "-o", "json", "-c", server.Config)
			if strings.Contains(out, "reads crl.pem") {
				return errors.New(out)
			}
			return contains(nginxVerdict(address, p.loaded.Load().pair), "SUCCESS")
		})
	}
	server.declare(t, entry("first", first))
	serves("with the first root's CRL")

	rootFile := filepath.Join(dir, "root.pem")
	writeFile(t, rootFile, certsPEM(second), 0o600)
	plan := []string{"rotate", "plan", "--root", "--new-root", rootFile, "-o", "json"}
	server.says(t, "crl.pem would lack", plan...)
	server.declare(t, entry("first", first, second)) // this file would be dropped with the first root
	server.says(t, `"breaks"`, plan...)

	server.declare(t, entry("first", first))
	server.root = second
	server.plug(t, "west")
	server.says(t, "needs action: crl.pem would lack", "rotate", "status", "-o", "json")
	serves("while the rotation waits")

	server.declare(t, entry("first", first)+", "+entry("second", second))
	server.says(t, "has started", "rotate", "start", "--root", "--now", "--new-root", rootFile)
	MustRun(t, "rotate", "skip", "--id", "/ns/foo/sa/web", "--because", "the test fetched an SVID", "-c", server.Config)
	server.says(t, ": done at", "rotate", "status")
	serves("under the second root")
}
