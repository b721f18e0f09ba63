package doctor

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/server"
)

const jwks = `{"keys": [{"kty": "EC", "crv": "P-256", "use": "sig", "kid": "a", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}`

const serverConfig = `
trustDomain: cluster.local
listen: 127.0.0.1:0
metrics: 127.0.0.1:0
state: {sqlite: state/state.db, sealingKey: secrets/state.key}
auditLog: logs/audit.jsonl
issuanceLog: logs/issued
clusters: [{name: Kubernetes, issuer: https://kubernetes.default.svc, audiences: [istio-ca], jwksFile: jwks.json}]
`

// serverDir is a server's directory.
type serverDir struct {
	*testing.T
	dir string
}

func (p serverDir) path(name string) string { return filepath.Join(p.dir, name) }

func (p serverDir) write(name, text string, mode os.FileMode) {
	p.Helper()
	p.must(os.MkdirAll(filepath.Dir(p.path(name)), 0o700))
	p.must(os.WriteFile(p.path(name), []byte(text), mode))
	p.must(os.Chmod(p.path(name), mode))
}

func (p serverDir) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

// change replaces text in the config.
func (p serverDir) change(old, by string) {
	p.Helper()
	data, err := os.ReadFile(p.path("server.yaml"))
	p.must(err)
	if !strings.Contains(string(data), old) {
		p.Fatalf("the config has no %q", old)
	}
	p.write("server.yaml", strings.Replace(string(data), old, by, 1), 0o600)
}

// newServerDir returns a healthy server that has been initialized but never started.
func newServerDir(t *testing.T, text string) serverDir {
	t.Helper()
	p := serverDir{t, t.TempDir()}
	p.must(os.Chmod(p.dir, 0o755)) // whatever the umask
	p.write("server.yaml", text, 0o600)
	p.write("jwks.json", jwks, 0o644)
	p.write("passwords/passphrase", "correct horse battery staple\n", 0o600)
	for _, dir := range []string{"state", "secrets", "logs"} {
		p.must(os.Mkdir(p.path(dir), 0o700))
	}
	p.init("server.yaml")
	return p
}

func (p serverDir) init(name string) {
	p.Helper()
	s, err := server.Load(p.path(name), nil)
	p.must(err)
	p.must(server.Init(p.Context(), s, io.Discard))
}

// examine returns the findings as "severity id", except those that depend on the test machine.
func (p serverDir) examine(offline bool, now time.Time) (*status.Report, []string) {
	p.Helper()
	s, err := server.Load(p.path("server.yaml"), nil)
	p.must(err)
	r := examineServer(p.Context(), s, p.path("server.yaml"), offline, now)
	got := []string{}
	for _, f := range r.Findings {
		if f.ID != "place.volatile" && f.ID != "disk.low" {
			got = append(got, string(f.Severity)+" "+f.ID)
		}
	}
	return r, got
}

// TestServerThatIsDown introduces one fault at a time into a stopped server.
func TestServerThatIsDown(t *testing.T) {
	const day = 24 * time.Hour
	const inFiles = "keys: {dir: keys, passphraseFile: passwords/passphrase}\n"
	unknown := []string{"warning unchecked", "warning unchecked", "warning unchecked", "warning unchecked"} // chain, mark, roots.pem, issuance log
	for _, c := range []struct {
		name   string
		more   string // added to the config before init
		change func(serverDir)
		after  time.Duration // added to the current time
		want   []string
		says   string
	}{
		{name: "healthy"},
		{name: "keys in files", more: inFiles},
		{name: "no sealing key", change: func(p serverDir) { p.must(os.Remove(p.path("secrets/state.key"))) },
			want: append([]string{"critical sealing-key.unusable"}, unknown...)},
		{name: "sealing key that others can read", change: func(p serverDir) { p.must(os.Chmod(p.path("secrets/state.key"), 0o644)) },
			want: append([]string{"critical sealing-key.unusable", "critical file.exposed"}, unknown...), says: "has mode 0644; it should be 0600"},
		{name: "another sealing key", change: func(p serverDir) {
			p.write("secrets/state.key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n", 0o600)
		}, want: append([]string{"critical state.refused"}, unknown...)},
		{name: "no state", change: func(p serverDir) { p.must(os.Remove(p.path("state/state.db"))) }, want: append([]string{"critical state.missing"}, unknown...)},
		{name: "no database", change: func(p serverDir) { p.write("state/state.db", strings.Repeat("x", 5000), 0o600) },
			want: append([]string{"critical state.refused"}, unknown...)},
		{name: "a parent's secret that others can read", change: func(p serverDir) {
			p.change("clusters:", "parent: {cfssl: {address: 'https://a', authKeyFile: auth.key}}\nclusters:")
			p.write("auth.key", "00", 0o640)
		}, want: []string{"critical file.exposed"}, says: "cfssl auth key"},
		{name: "state that others can read", change: func(p serverDir) { p.must(os.Chmod(p.path("state/state.db"), 0o640)) }, want: []string{"warning file.exposed"}},
		{name: "directory that others can write", change: func(p serverDir) { p.must(os.Chmod(p.path("state"), 0o777)) }, want: []string{"warning folder.writable"}},
		{name: "config's directory that others can write", change: func(p serverDir) { p.must(os.Chmod(p.dir, 0o777)) }, want: []string{"warning folder.writable"}},
		{name: "no directory for the audit log", change: func(p serverDir) { p.change("logs/audit.jsonl", "gone/audit.jsonl") },
			want: []string{"critical audit-log.unusable"}, says: "gone: no such file"},
		{name: "audit log is a directory", change: func(p serverDir) { p.change("logs/audit.jsonl", "logs") },
			want: []string{"critical audit-log.unusable"}, says: "it is a directory"},
		{name: "audit log for a log shipper", change: func(p serverDir) { p.must(os.Chmod(p.path("logs/audit.jsonl"), 0o640)) }},
		{name: "world-writable audit log", change: func(p serverDir) { p.must(os.Chmod(p.path("logs/audit.jsonl"), 0o666)) },
			want: []string{"warning file.exposed", "warning file.writable"}},
		{name: "no issuance log", change: func(p serverDir) { p.must(os.RemoveAll(p.path("logs/issued"))) }, want: []string{"critical issuance-log.unusable"}},
		{name: "a server that is forgotten, and new", change: func(p serverDir) {
			s, err := server.Load(p.path("server.yaml"), nil)
			p.must(err)
			st, err := s.Storage.OpenState(p.Context())
			p.must(err)
			defer st.Store.Close()
			log, err := audit.Open(p.path("logs/audit.jsonl"))
			p.must(err)
			defer log.Close()
			p.must(replica.Forget(p.Context(), st.Store, st.Sealer, log, "test", "server"))
			p.must(os.RemoveAll(p.path("logs/issued"))) // the first start creates it
		}},
		{name: "issuance log left out", change: func(p serverDir) { p.change("issuanceLog: logs/issued\n", "") }, want: []string{"critical issuance-log.other"}},
		{name: "another issuance log", change: func(p serverDir) {
			p.must(os.RemoveAll(p.path("logs/issued")))
			_, err := issuelog.Create(p.path("logs/issued"), "cluster.local/chancery/log/16909060")
			p.must(err)
		}, want: []string{"critical issuance-log.other"}},
		{name: "checkpoint that was changed", change: func(p serverDir) {
			data, err := os.ReadFile(p.path("logs/issued/checkpoint"))
			p.must(err)
			p.write("logs/issued/checkpoint", strings.Replace(string(data), "\n", "\n1", 1), 0o600)
		}, want: []string{"critical issuance-log.unusable"}},
		{name: "key of the issuance log that others can read", change: func(p serverDir) { p.must(os.Chmod(p.path("logs/issued/log.key"), 0o604)) },
			want: []string{"critical file.exposed"}},
		{name: "no roots.pem", change: func(p serverDir) { p.must(os.Remove(p.path("state/roots.pem"))) }, want: []string{"warning roots-file.missing"}},
		{name: "another roots.pem", change: func(p serverDir) {
			other := newServerDir(p.T, serverConfig)
			data, err := os.ReadFile(other.path("state/roots.pem"))
			p.must(err)
			p.write("state/roots.pem", string(data), 0o644)
		}, want: []string{"warning roots-file.differs", "warning roots-file.differs"}, says: "lacks root"},
		{name: "roots.pem of something else", change: func(p serverDir) { p.write("state/roots.pem", "hello", 0o644) }, want: []string{"warning roots-file.differs"}},
		{name: "passphrase beside the keys", more: inFiles, change: func(p serverDir) {
			p.must(os.Rename(p.path("passwords/passphrase"), p.path("keys/passphrase")))
			p.change("passwords/passphrase", "keys/passphrase")
		}, want: []string{"warning passphrase.beside-keys"}},
		{name: "another passphrase", more: inFiles, change: func(p serverDir) { p.write("passwords/passphrase", "wrong horse battery staple", 0o600) },
			want: []string{"critical key.failed", "warning key.failed"}, says: "cannot decrypt"},
		{name: "passphrase that others can read", more: inFiles, change: func(p serverDir) { p.must(os.Chmod(p.path("passwords/passphrase"), 0o640)) },
			want: []string{"critical key.failed", "critical file.exposed", "warning key.failed"}},
		{name: "keys that are gone", more: inFiles, change: func(p serverDir) { p.must(os.RemoveAll(p.path("keys"))) },
			want: []string{"critical key.failed", "warning key.failed"}},
		{name: "key store left out", more: inFiles, change: func(p serverDir) { p.change(inFiles, "") },
			want: []string{"critical key.failed", "warning key.failed"}, says: "set `keys` in the config"},
		{name: "no keys of the cluster", change: func(p serverDir) { p.must(os.Remove(p.path("jwks.json"))) }, want: []string{"critical file.unreadable"}},
		{name: "keys of the cluster that others can write", change: func(p serverDir) { p.must(os.Chmod(p.path("jwks.json"), 0o666)) }, want: []string{"warning file.writable"}},
		{name: "config that others can write", change: func(p serverDir) { p.must(os.Chmod(p.path("server.yaml"), 0o622)) }, want: []string{"warning file.writable"}},
		{name: "clock that was set back", change: func(p serverDir) {
			later := time.Now().Add(time.Hour)
			p.must(os.Chtimes(p.path("logs/audit.jsonl"), later, later))
		}, want: []string{"warning clock.behind"}},
		{name: "before it was made", after: -time.Hour, want: []string{"critical certificate.not-begun", "critical certificate.not-begun", "warning clock.behind"}},
		{name: "issuer past half: a server that starts renews it", after: 4 * day},
		{name: "issuer with less than a third", after: 5 * day, want: []string{"warning certificate.ending"}},
		{name: "issuer expired: a server that starts renews it", after: 8 * day, want: []string{"warning certificate.ended"}},
		{name: "root expired", after: 3651 * day, want: []string{"critical certificate.ended", "warning certificate.ended"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if testing.Short() && c.more != "" && c.name != "another passphrase" {
				t.Skip("each passphrase costs a second or two under the race detector")
			}
			p := newServerDir(t, serverConfig+c.more)
			if c.change != nil {
				c.change(p)
			}
			r, got := p.examine(true, time.Now().Add(c.after))
			if !slices.Equal(got, c.want) {
				t.Errorf("found %v, want %v", got, c.want)
			}
			text := new(bytes.Buffer)
			fmt.Fprint(text, r.Findings)
			if !strings.Contains(text.String(), c.says) {
				t.Errorf("it does not say %q:\n%s", c.says, text)
			}
			if strings.Contains(text.String(), "horse") {
				t.Errorf("it contains a passphrase:\n%s", text)
			}
		})
	}
}

// Doctor warns about a sealing key anywhere in the state directory, also through symbolic links.
func TestD9SealingKeyBesideTheState(t *testing.T) {
	for name, change := range map[string]func(serverDir){
		"by default": func(p serverDir) {
			p.must(os.Rename(p.path("secrets/state.key"), p.path("state/state.key")))
			p.change(", sealingKey: secrets/state.key", "")
		},
		"below it": func(p serverDir) {
			p.must(os.Rename(p.path("secrets"), p.path("state/secrets")))
			p.change("secrets/state.key", "state/secrets/state.key")
		},
		"by a link to the key": func(p serverDir) {
			p.must(os.Rename(p.path("secrets/state.key"), p.path("state/state.key")))
			p.must(os.Symlink(p.path("state/state.key"), p.path("secrets/state.key")))
		},
		"by a link to the directory": func(p serverDir) {
			p.must(os.Rename(p.path("secrets/state.key"), p.path("state/state.key")))
			p.must(os.Remove(p.path("secrets")))
			p.must(os.Symlink("state", p.path("secrets")))
		},
	} {
		p := newServerDir(t, serverConfig)
		change(p)
		if _, got := p.examine(true, time.Now()); !slices.Equal(got, []string{"warning sealing-key.beside-state"}) {
			t.Errorf("%s: found %v", name, got)
		}
	}
	p := newServerDir(t, serverConfig)
	p.must(os.Rename(p.path("secrets"), p.path("state-secrets"))) // its name has the state directory's as a prefix
	p.change("secrets/state.key", "state-secrets/state.key")
	if _, got := p.examine(true, time.Now()); len(got) != 0 {
		t.Errorf("in a directory of its own: found %v", got)
	}
}

// While the server is down, doctor tries no PIN, and reports the keys as unchecked.
func TestTokenIsNotOpened(t *testing.T) {
	p := newServerDir(t, serverConfig)
	s, err := server.Load(p.path("server.yaml"), nil)
	p.must(err)
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	p.must(err)
	st, err := store.OpenSQLite(t.Context(), s.State.SQLite)
	p.must(err)
	data, version, err := st.Load(t.Context())
	p.must(err)
	doc, err := document.Decode(data, version, sealer)
	p.must(err)
	next, err := doc.Next(data)
	p.must(err)
	for i := range next.Domains["cluster.local"].Authorities {
		a := &next.Domains["cluster.local"].Authorities[i]
		a.Key = nil
		a.KeyRef = "pkcs11:id=00112233445566778899aabbccddeeff;object=chancery-00112233"
	}
	data, err = next.Encode(sealer)
	p.must(err)
	p.must(st.Replace(t.Context(), version, version+1, data))
	st.Close()
	p.write("pin", "4711", 0o644)
	p.write("library.so", "", 0o777)
	p.write("server.yaml", serverConfig+"keys: {pkcs11: \"pkcs11:module-path="+p.path("library.so")+";token=a?pin-source="+p.path("pin")+"\"}\n", 0o600)
	r, got := p.examine(true, time.Now())
	if !slices.Equal(got, []string{"critical file.exposed", "warning unchecked", "warning unchecked", "warning file.writable"}) {
		t.Errorf("found %v", got)
	}
	for _, k := range r.CA.Keys {
		if k.Store != "token" || !strings.Contains(k.Unknown, "each wrong PIN counts") || k.Checked != nil {
			t.Errorf("%+v", k)
		}
	}
}

// TestTrustOfAServerThatIsDown covers tainted authorities and the bundle key.
func TestTrustOfAServerThatIsDown(t *testing.T) {
	p := newServerDir(t, serverConfig)
	s, err := server.Load(p.path("server.yaml"), nil)
	p.must(err)
	change := func(f func(state *document.DomainState)) {
		st, err := s.Storage.OpenState(t.Context())
		p.must(err)
		defer st.Store.Close()
		p.must(replica.Change(t.Context(), st.Store, st.Sealer, func(next *document.Document) error {
			f(next.State(s.Storage.Domain()))
			return nil
		}))
	}
	r, got := p.examine(true, time.Now())
	if len(got) > 0 || len(r.CA.Document.BundleKey) != 32 || r.CA.Document.BundleKeyError != "" {
		t.Fatalf("found %v; %+v", got, r.CA.Document)
	}
	at := time.Now().Add(-time.Hour)
	change(func(state *document.DomainState) {
		for i := range state.Authorities {
			state.Authorities[i].Tainted = &at
		}
		state.BundleKey.Key[20] ^= 1
	})
	r, got = p.examine(true, time.Now())
	if !slices.Equal(got, []string{"critical bundle-key.unusable", "critical authority.tainted", "critical authority.tainted"}) {
		t.Errorf("found %v", got)
	}
	for _, f := range r.Findings {
		if f.ID == "authority.tainted" && (!strings.Contains(f.Problem, at.UTC().Format(time.RFC3339)) || !strings.Contains(f.Remedy, "rotate start --root --reason compromised")) {
			t.Errorf("%+v", f)
		}
	}
}

// TestPluggedInIssuer covers an issuer whose certificates and key are in files.
func TestPluggedInIssuer(t *testing.T) {
	plug := func(t *testing.T, change func(serverDir)) []string {
		t.Helper()
		p := serverDir{t, t.TempDir()}
		p.must(os.Chmod(p.dir, 0o755))
		for _, dir := range []string{"state", "secrets", "logs", "passwords"} {
			p.must(os.Mkdir(p.path(dir), 0o700))
		}
		p.write("jwks.json", jwks, 0o644)
		p.write("server.yaml", serverConfig+"issuer: {cacerts: testca}\n", 0o600)
		p.must(os.Rename(pluggedFiles(t), p.path("testca")))
		p.init("server.yaml")
		change(p)
		_, got := p.examine(true, time.Now())
		return got
	}
	for _, c := range []struct {
		name   string
		change func(serverDir)
		want   []string
	}{
		{"healthy", func(serverDir) {}, []string{}},
		{"key that others can read", func(p serverDir) { p.must(os.Chmod(p.path("testca/ca-key.pem"), 0o644)) }, []string{"warning file.exposed"}},
		{"no key", func(p serverDir) { p.must(os.Remove(p.path("testca/ca-key.pem"))) },
			[]string{"critical issuer-files.unusable", "critical issuer.missing", "critical file.unreadable"}},
		{"another CA's files", func(p serverDir) {
			p.must(os.RemoveAll(p.path("testca")))
			p.must(os.Rename(pluggedFiles(p.T), p.path("testca")))
		}, []string{"critical issuer.missing", "warning issuer-files.unusable"}}, // the server would rotate to them
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := plug(t, c.change); !slices.Equal(got, c.want) {
				t.Errorf("found %v, want %v", got, c.want)
			}
		})
	}
}

// Doctor reports a file that root owns beside another user's state, as left by a command that ran as root.
func TestFilesOwnedByRoot(t *testing.T) {
	testenv.NeedRoot(t)
	const otherUser = 54321
	p := newServerDir(t, serverConfig)
	for _, name := range []string{"state", "state/state.db", "state/state.db.lock", "state/state.mark", "secrets", "secrets/state.key", "logs/issued", "logs/issued/log.key"} {
		p.must(os.Chown(p.path(name), otherUser, otherUser))
	}
	p.must(filepath.WalkDir(p.path("logs"), func(path string, _ os.DirEntry, _ error) error {
		return os.Chown(path, otherUser, otherUser)
	}))
	p.must(os.Chown(p.path("logs/audit.jsonl"), 0, 0))
	r, got := p.examine(true, time.Now())
	if !slices.Equal(got, []string{"warning file.owner"}) || !strings.Contains(r.Findings[0].Subject, "audit.jsonl") ||
		!strings.Contains(r.Findings[0].Problem, "is owned by root, but the state by uid-54321") {
		t.Errorf("found %v: %+v", got, r.Findings)
	}
	p.must(os.Chown(p.path("state"), otherUser+1, otherUser))
	if _, got := p.examine(true, time.Now()); !slices.Equal(got, []string{"warning file.owner", "warning folder.writable"}) {
		t.Errorf("with a directory of a third one: %v", got)
	}
	p.must(os.Chown(p.path("logs/audit.jsonl"), otherUser, otherUser))
	p.must(os.Chown(p.path("state"), 0, 0))
	p.must(os.Chmod(p.path("state"), 0o755))
	r, got = p.examine(true, time.Now())
	if !slices.Equal(got, []string{"warning file.owner"}) || r.Findings[0].Subject != "directory "+p.path("state") {
		t.Errorf("with a database in a directory that root made: %+v", r.Findings)
	}
}

// Doctor changes neither the names, the modes nor the modification times of a server's files.
func TestDoctorChangesNothing(t *testing.T) {
	p := newServerDir(t, serverConfig+"keys: {dir: keys, passphraseFile: passwords/passphrase}\n")
	before := snapshot(t, p.dir)
	p.examine(false, time.Now())
	if after := snapshot(t, p.dir); !slices.Equal(before, after) {
		t.Errorf("before:\n%s\nafter:\n%s", strings.Join(before, "\n"), strings.Join(after, "\n"))
	}
}

func snapshot(t *testing.T, dir string) (all []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		all = append(all, path+" "+info.Mode().String()+" "+info.ModTime().String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// A stopped server is critical without --offline.
func TestStoppedServerIsCritical(t *testing.T) {
	p := newServerDir(t, serverConfig)
	r, got := p.examine(false, time.Now())
	if !slices.Equal(got, []string{"critical server.down"}) || r.CA == nil || r.CA.Running || len(r.CA.Certs) != 2 || len(r.CA.Keys) != 2 {
		t.Errorf("found %v, %+v", got, r.CA)
	}
	for _, k := range r.CA.Keys {
		if k.Checked == nil || k.Error != "" {
			t.Errorf("a key was not tried: %+v", k)
		}
	}
	if code := r.Severity.ExitCode(); code != 3 {
		t.Errorf("exit code %d", code)
	}
	var out bytes.Buffer
	p.must(json.NewEncoder(&out).Encode(r))
	var got2 struct {
		Severity string
		Checked  []string
		CA       struct{ Certificates []struct{ Kind string } }
	}
	if err := json.Unmarshal(out.Bytes(), &got2); err != nil || got2.Severity != "critical" || len(got2.Checked) != 13 || len(got2.CA.Certificates) != 2 {
		t.Errorf("%v: %s", err, out.String())
	}
}

// A canceled run reports the checks that it skipped.
func TestCanceledChecksAreReported(t *testing.T) {
	p := newServerDir(t, serverConfig)
	s, err := server.Load(p.path("server.yaml"), nil)
	p.must(err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r := examineServer(ctx, s, p.path("server.yaml"), false, time.Now())
	if r.Severity == health.OK || !slices.ContainsFunc(r.Findings, func(f health.Finding) bool { return f.ID == "unchecked" }) {
		t.Errorf("%+v", r.Findings)
	}
}

func TestFreeSpace(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct {
		disk sys.Disk
		want health.Severity
	}{
		{sys.Disk{Available: 50 * gib, Size: 100 * gib, FreeInodes: 900, Inodes: 1000}, health.OK},
		{sys.Disk{Available: 2 * gib, Size: 10000 * gib}, health.OK}, // a large disk: 2 GiB are days
		{sys.Disk{Available: gib - 1, Size: 10000 * gib}, health.Warning},
		{sys.Disk{Available: gib / 5, Size: gib}, health.OK}, // a small volume
		{sys.Disk{Available: gib / 11, Size: gib}, health.Warning},
		{sys.Disk{Available: gib / 51, Size: gib}, health.Critical},
		{sys.Disk{Available: 99 << 20, Size: 100 * gib}, health.Critical},
		{sys.Disk{Available: 0, Size: 100 * gib, FreeInodes: 900, Inodes: 1000}, health.Critical},
		{sys.Disk{Available: 50 * gib, Size: 100 * gib, FreeInodes: 49, Inodes: 1000}, health.Warning},
		{sys.Disk{Available: 50 * gib, Size: 100 * gib, FreeInodes: 9, Inodes: 1000}, health.Critical},
	} {
		if got := health.Worst(judgeFreeSpace("disk", c.disk)); got != c.want {
			t.Errorf("%+v is %s, want %s", c.disk, got, c.want)
		}
	}
}

// TestD9MarkOfTheState covers a missing or damaged high-water mark, and a state that is older than it.
func TestD9MarkOfTheState(t *testing.T) {
	for _, c := range []struct {
		name   string
		damage func(p serverDir, s *server.Settings)
		want   []string
	}{
		{"healthy", func(serverDir, *server.Settings) {}, []string{}},
		{"missing", func(p serverDir, s *server.Settings) { p.must(os.Remove(s.Storage.Store().MarkFile())) }, []string{"critical mark.unusable"}},
		{"damaged", func(p serverDir, s *server.Settings) {
			p.must(os.WriteFile(s.Storage.Store().MarkFile(), []byte("x"), 0o600))
		}, []string{"critical mark.unusable"}},
		{"ahead of the state", func(p serverDir, s *server.Settings) {
			sealer, err := keys.LoadSealer(s.State.SealingKey)
			p.must(err)
			p.must(replica.WriteHighWaterMark(s.Storage.Store().MarkFile(), s.Storage.Domain(), sealer, replica.Mark{Version: 1 << 32, Hash: "00"}))
		}, []string{"critical state.rolled-back"}},
	} {
		p := newServerDir(t, serverConfig)
		s, err := server.Load(p.path("server.yaml"), nil)
		p.must(err)
		c.damage(p, s)
		if r, got := p.examine(true, time.Now()); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v: %+v", c.name, got, c.want, r.Findings)
		}
	}
}

// Whether a server must have a mark depends on its own entry in the document, wherever that stands.
func TestMissingMarkIsJudgedByTheOwnEntry(t *testing.T) {
	p := newServerDir(t, serverConfig)
	s, err := server.Load(p.path("server.yaml"), nil)
	p.must(err)
	p.must(os.Remove(s.Storage.Store().MarkFile()))
	for name, c := range map[string]struct {
		logs     []health.Log
		findings int
	}{
		"named, after an unnamed entry": {[]health.Log{{Dead: true}, {Replica: s.Storage.Store().Replica()}}, 1},
		"unnamed, after a named entry":  {[]health.Log{{Replica: "other"}, {}}, 0},
		"not listed":                    {[]health.Log{{Replica: "other"}}, 0},
	} {
		e := exam{settings: s, state: new(health.State)}
		e.state.Document = &health.Document{Logs: c.logs}
		e.checkMark(t.Context())
		if len(e.findings) != c.findings {
			t.Errorf("%s: %+v, want %d findings", name, e.findings, c.findings)
		}
	}
}

// An unreachable shared store is reported as such, not as a refused state.
func TestUnreachableStore(t *testing.T) {
	p := newServerDir(t, serverConfig)
	p.change("sqlite: state/state.db", `postgres: {url: "postgres://nobody@127.0.0.1:1/none"}, replica: ca-1`)
	r, got := p.examine(true, time.Now())
	if !slices.Contains(got, "critical state.unreachable") || slices.Contains(got, "critical state.refused") {
		t.Errorf("%v: %+v", got, r.Findings)
	}
	for _, f := range r.Findings {
		if f.ID == "state.unreachable" && !strings.Contains(f.Subject, "schema chancery of postgres://nobody@127.0.0.1:1/none") {
			t.Errorf("%+v", f)
		}
	}
}

// A config that names a former trust domain works, and is a warning.
func TestConfigWithAFormerTrustDomain(t *testing.T) {
	p := newServerDir(t, serverConfig)
	s, err := server.Load(p.path("server.yaml"), nil)
	p.must(err)
	st, err := s.Storage.OpenState(t.Context())
	p.must(err)
	p.must(replica.Change(t.Context(), st.Store, st.Sealer, func(next *document.Document) error {
		state := next.State(s.Storage.Domain())
		state.Domain = "new.example"
		state.Former = []string{s.TrustDomain}
		return nil
	}))
	st.Store.Close()
	r, got := p.examine(true, time.Now())
	if !slices.Equal(got, []string{"warning config.other-domain"}) || r.CA.TrustDomain != "new.example" {
		t.Fatalf("found %v of %s", got, r.CA.TrustDomain)
	}
	if f := r.Findings[0]; !strings.Contains(f.Problem, s.TrustDomain) || !strings.Contains(f.Problem, "new.example") {
		t.Errorf("%+v", f)
	}
	p.change("trustDomain: "+s.TrustDomain, "trustDomain: new.example")
	if _, got := p.examine(true, time.Now()); len(got) > 0 {
		t.Errorf("with the present one: %v", got)
	}
}
