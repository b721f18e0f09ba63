package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
)

// writeTLS writes a source's files in cert-manager's layout, and returns their directory.
func (m *sourceMesh) writeTLS(s *source) string {
	dir := filepath.Join(m.dir, "tls-"+s.name)
	m.check(os.MkdirAll(dir, 0o700))
	for name, text := range map[string]string{
		"tls.crt": pkitest.PEM(s.signer), "tls.key": pkitest.KeyPEM(s.signer.Key), "ca.crt": pkitest.PEM(s.root),
	} {
		m.check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	return dir
}

// Pods that restart with another Secret never see both sets of files in one directory. All stop at once here, so no
// replica has the old key in memory.
func TestPreviousIssuerSignsUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"root", "issuer", "migration"} {
		t.Run(change, func(t *testing.T) {
			sourceTest(t, change == "issuer", func(t *testing.T) {
				old, next := newSource(t, "files", "old"), newSource(t, "files", "new")
				if change == "issuer" {
					next.root, next.signer = old.root, pkitest.New(t, "middle", old.root)
				}
				m := startSourceMesh(t, old, "")
				defer m.watchPeers()()
				m.extra = fmt.Sprintf("previous: {issuer: {cacerts: %q}}\n", m.writeTLS(old))
				if change == "migration" {
					m.extra += fmt.Sprintf("rotation: {replace: {root: %q, with: %q, trustDomain: mesh.example}}\n",
						pki.ID(old.root.Cert), pki.Fingerprint(next.root.Cert))
				}
				for _, i := range []int{1, 0} {
					m.stops[i]()
					m.supply(next, i)
					m.startReplica(i)
					m.within(10*time.Second, m.servers[i].ready)
					m.restart()
				}
				m.within(4*sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)), m.inPhase(""),
					m.reports("source.unused", "previous.issuer"))
				if id, _ := m.agents[0].Current(); (id.ID.Domain().String() == "mesh.example") != (change == "migration") {
					t.Errorf("the agent is %s", id.ID)
				}
				m.extra = ""
				m.restart()
				m.within(time.Minute, m.reports(), m.issues)
			})
		})
	}
}

func TestSourcesThatWouldStopTheServers(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		old := newSource(t, "files", "old")
		m := startSourceMesh(t, old, "")
		fill := strings.NewReplacer("OLD", m.writeTLS(old), "NEW", m.writeTLS(newSource(t, "files", "new")),
			"EMPTY", t.TempDir(), "SECRETS", "{secrets: {namespace: keys, inCluster: true}}").Replace
		const secret = "server.previousCacertsSecret"
		for _, c := range []struct{ keyRef, config, want string }{
			{"", "{issuer: {cacerts: OLD}}", ""},
			{"", "{issuer: {tls: NEW}, previous: {issuer: {cacerts: OLD}}}", ""},
			{"", "{previous: {issuer: {tls: OLD}}}", ""},
			{"", "{issuer: {cacerts: EMPTY/not-mounted-here}}", ""},
			{"", "{rotation: {replace: {root: ab, with: generate, reason: compromised}}}", ""},
			{"", "{}", secret},
			{"", "{issuer: {cacerts: NEW}}", secret},
			{"", "{issuer: {cacerts: EMPTY}}", secret},
			{"", "{rotation: {replace: {root: ab, with: generate}}}", secret},
			{"secret:1", "{keys: SECRETS}", ""},
			{"secret:1", "{previous: {keys: SECRETS}}", ""},
			{"secret:1", "{}", "server.config.previous.keys"},
			{"awskms:key-id=1", "{keys: SECRETS}", "server.config.previous.keys"},
			{"awskms:key-id=1", "{keys: SECRETS, previous: {keys: {kms: 'awskms:region=eu-central-1'}}}", ""},
			{"", "{keys: {dir: keys, passphraseFile: p}}", "keys.dir is local"},
			{"", "{keys: {svidType: mldsa1}}", "keys.svidType"},
			{"", "{previous: {issuer: {}}}", "previous.issuer"},
			{"", "{previous: {parents: {}}}", "parents"},
			{"", "{rotation: {replace: {root: ab}}}", "rotation.replace.with"},
		} {
			doc, td := m.servers[0].authority.Document().Clone(), m.servers[0].settings.domain
			must(doc.Active(td, document.KindIssuer)).KeyRef = c.keyRef
			sources, err := ParseSources([]byte(fill(c.config)))
			if err == nil {
				err = sources.CheckKeys(doc, td, time.Now())
			}
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s with key %q: got %v, want %q", c.config, c.keyRef, err, c.want)
			}
		}
	})
}
