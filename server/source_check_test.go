package server

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// writeTLS writes a source's files in cert-manager's layout, and returns their directory.
func (m *simulatedCA) writeTLS(s *world.Source) string {
	dir := "tls-" + s.Name
	for name, text := range map[string]string{
		"tls.crt": pkitest.PEM(s.Signer), "tls.key": pkitest.KeyPEM(s.Signer.Key), "ca.crt": pkitest.PEM(s.Root),
	} {
		m.Write(filepath.Join(dir, name), text)
	}
	return m.Path(dir)
}

// Pods that restart with another Secret never see both sets of files in one directory. All stop at once here, so no
// replica has the old key in memory.
func TestPreviousIssuerSignsUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"root", "issuer", "migration"} {
		t.Run(change, func(t *testing.T) {
			sourceTest(t, change == "issuer", func(t *testing.T, w *world.World) {
				old := newSource(w, "files", "old")
				next := newSource(w, "files", "new")
				if change == "issuer" {
					next.Root, next.Signer = old.Root, pkitest.New(t, "middle", old.Root)
				}
				m := startFrom(w, old)
				defer m.Always(m.podsWork)()
				m.Config["previous"] = fmt.Sprintf("{issuer: {cacerts: %q}}", m.writeTLS(old))
				if change == "migration" {
					m.Config["rotation"] = fmt.Sprintf("{replace: {root: %q, with: %q, trustDomain: mesh.example}}",
						pki.ID(old.Root.Cert), pki.Fingerprint(next.Root.Cert))
				}
				for _, i := range []int{1, 0} {
					m.Replicas[i].Stop()
					next.Supply(nil, m.Replicas[i])
					m.startReplica(i)
					m.Within(10*time.Second, m.servers[i].readiness.ready)
					m.restart()
				}
				m.Within(4*sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)), m.inPhase(""),
					m.reportsOnly("source.unused", "previous.issuer"))
				if id := m.svid().ID(); (id.Host == "mesh.example") != (change == "migration") {
					t.Errorf("the workload is %s", id)
				}
				delete(m.Config, "previous")
				delete(m.Config, "rotation")
				m.restart()
				m.Within(time.Minute, m.reportsOnly(), m.issues)
			})
		})
	}
}

func TestSourcesThatWouldStopTheServers(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		old := newSource(w, "files", "old")
		m := startFrom(w, old)
		fill := strings.NewReplacer("OLD", m.writeTLS(old), "NEW", m.writeTLS(newSource(w, "files", "new")),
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
			doc := m.servers[0].state.authority.Document().Clone()
			td := m.servers[0].state.settings.Storage.domain
			must(doc.Active(td, document.KindIssuer)).KeyRef = c.keyRef
			sources, err := ParseSources([]byte(fill(c.config)), nil)
			if err == nil {
				err = sources.CheckKeys(doc, td, time.Now())
			}
			if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
				t.Errorf("%s with key %q: got %v, want %q", c.config, c.keyRef, err, c.want)
			}
		}
	})
}
