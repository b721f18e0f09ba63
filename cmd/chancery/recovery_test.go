package main

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/process"
)

// elsewhere is the part of recovery.md whose blocks test/docs, test/lifecycle and test/cluster run.
var elsewhere = regexp.MustCompile(`(?s)^.*?<!-- no block below is run here`)

// hostBlocks returns the sh blocks for hosts of recovery.md and state.md, by their heading.
func hostBlocks(t *testing.T) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	part := regexp.MustCompile("(?ms)^#+ (.*?)$|^```sh\n(.*?)^```")
	for _, file := range []string{"../../docs/operate/recovery.md", "../../docs/install/state.md"} {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		heading := "Where the CA keeps its state"
		for _, m := range part.FindAllStringSubmatch(elsewhere.ReplaceAllString(string(data), ""), -1) {
			heading = cmp.Or(m[1], heading)
			if m[2] != "" && !strings.Contains(m[2], "kubectl") {
				all[heading] = append(all[heading], m[2])
			}
		}
	}
	return all
}

// TestRecovery runs each recipe of those pages in the situation that it is meant for, and checks the result.
func TestRecovery(t *testing.T) {
	if testing.Short() {
		t.Skip("runs servers and agents: not under -short")
	}
	all := hostBlocks(t)
	tested := map[string]bool{}
	for _, r := range []struct {
		name, heading string
		test          func(t *testing.T, blocks []string)
	}{
		{"store-lost", "The store is lost", storeLostTest},
		{"store-lost-running", "The store is lost while servers run", storeLostRunningTest},
		{"sqlite-lost", "The store is lost while servers run", sqliteLostTest},
		{"server-lost", "One server is lost", serverLostTest},
		{"servers-lost", "All servers are lost", serversLostTest},
		{"rolled-back", "The store was rolled back", rolledBackTest},
		{"log-lost", "An issuance log or a mark is lost", logLostTest},
		{"key-lost-offline-root", "The sealing key is lost", keyLostTest},
		{"bundle-key-lost", "The bundle key is lost", bundleKeyLostTest},
		{"expired-root", "The root has expired", expiredRootTest},
		{"new-ca", "Create a new CA", newCATest},
		{"reseal", "Rotate the sealing key", resealTest},
		{"look", "Where the CA keeps its state", lookTest},
		{"move", "Move to another store", moveTest},
	} {
		tested[r.heading] = true
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			if len(all[r.heading]) == 0 {
				t.Fatalf("the docs have no block under %q", r.heading)
			}
			r.test(t, all[r.heading])
		})
	}
	for heading := range all {
		if !tested[heading] {
			t.Errorf("the blocks under %q have no test", heading)
		}
	}
	for name, test := range map[string]func(*testing.T){"keep": keepTest, "machine-lost": machineLostTest} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

// site is a machine with a server and an agent.
type site struct {
	t       *testing.T
	dir     string
	listen  string
	metrics string
	server  *program // the last one that serve has started
}

// newSite sets up a machine whose files are all in one directory. State, if not empty, is its config's `state`.
func newSite(t *testing.T, state string) *site {
	t.Helper()
	dir, err := os.MkdirTemp("", "rec") // short: there will be sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &site{t: t, dir: dir}
	for _, addr := range []*string{&s.listen, &s.metrics} {
		port, err := process.FreePort()
		if err != nil {
			t.Fatal(err)
		}
		*addr = fmt.Sprintf("127.0.0.1:%d", port)
	}
	state = cmp.Or(state, "{sqlite: store/state.db, sealingKey: secret/state.key, dir: .}")
	config := fmt.Sprintf(`trustDomain: cluster.local
state: %s
auditLog: audit.jsonl
issuanceLog: log
clusters:
- {name: k8s, issuer: %q, audiences: [%s], jwksFile: jwks.json}
`, state, tokentest.Issuer, tokentest.Audience)
	s.write("server.yaml", config+"listen: "+s.listen+"\nmetrics: "+s.metrics+"\nprofile: {defaultTTL: 1m}\n")
	s.write("agent.yaml", "server: "+s.listen+"\nserverRoots: trusted.pem\ntokenFile: token\nidentity: spiffe://cluster.local/ns/foo/sa/web\nmetrics: 127.0.0.1:0\nsocket: agent.sock\n")
	s.write("jwks.json", string(tokentest.KeySet(t, "p256")))
	s.write("token", tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims()))
	s.sh("mkdir -p store secret")
	return s
}

// packaged returns a machine with the package's layout, and with lib for /var/lib/chancery.
func packaged(t *testing.T) *site {
	s := newSite(t, "{sqlite: lib/state.db}")
	s.sh(`mkdir -m 700 lib; sed -i -E 's,^(auditLog|issuanceLog): ,&lib/,' server.yaml`)
	return s
}

// tryPaste runs a block of the manual as in a reader's shell. It plays systemd for the server.
func (s *site) tryPaste(block string) (string, error) {
	s.t.Helper()
	const prelude = `export CHANCERY_CONFIG=$PWD/server.yaml
		systemctl() { echo "$*" >&3 && read -r done; }
		`
	cmd := exec.Command("sh", "-c", prelude+strings.NewReplacer(
		"/var/lib/chancery", "lib", "/etc/chancery", ".", "example.org", "cluster.local").Replace(block))
	requests, w, err := os.Pipe()
	if err != nil {
		s.t.Fatal(err)
	}
	defer requests.Close()
	out := new(syncBuffer)
	cmd.Dir = s.dir
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.ExtraFiles = []*os.File{w}
	replies, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if w.Close(); err != nil {
		s.t.Fatal(err)
	}
	defer replies.Close()
	for lines := bufio.NewScanner(requests); lines.Scan(); fmt.Fprintln(replies) {
		switch lines.Text() {
		case "start chancery-server":
			s.serve()
		case "stop chancery-server":
			s.server.stop()
		default:
			s.t.Fatalf("unexpected: systemctl %s", lines.Text())
		}
	}
	err = cmd.Wait()
	return out.String(), err
}

func (s *site) paste(block string) string {
	s.t.Helper()
	out, err := s.tryPaste(block)
	if err != nil {
		s.t.Fatalf("%s\n%v:\n%s", block, err, out)
	}
	return out
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(s.path(name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// try runs commands on the machine.
func (s *site) try(script string) (string, error) {
	cmd := exec.Command("sh", "-eu", "-c", script)
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// sh runs commands that should work.
func (s *site) sh(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err != nil {
		s.t.Fatalf("%s\n%v:\n%s", script, err, out)
	}
	return out
}

// program is something that runs in the background.
type program struct {
	t    *testing.T
	cmd  *exec.Cmd
	out  *syncBuffer
	done chan struct{}
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func (s *site) start(args ...string) *program {
	s.t.Helper()
	p := &program{t: s.t, cmd: exec.Command("chancery", args...), out: new(syncBuffer), done: make(chan struct{})}
	p.cmd.Dir = s.dir
	p.cmd.Stdout = p.out
	p.cmd.Stderr = p.out
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	go func() {
		p.cmd.Wait()
		close(p.done)
	}()
	s.t.Cleanup(func() {
		p.kill()
		if s.t.Failed() {
			s.t.Logf("%v said:\n%s", args, p.out)
		}
	})
	return p
}

func (p *program) kill() {
	p.cmd.Process.Kill()
	<-p.done
}

func (p *program) stop() {
	p.t.Helper()
	p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(waitTimeout):
		p.t.Fatalf("it does not end:\n%s", p.out)
	}
}

// readiness returns the /readyz response, or "" if the server is ready.
func (s *site) readiness() string {
	resp, err := http.Get("http://" + s.metrics + "/readyz")
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	if resp.StatusCode == http.StatusOK {
		return ""
	}
	return string(body) + " "
}

// until waits for a condition.
func (s *site) until(what string, ok func() bool, now func() string) {
	s.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("not within %s: %s; it is: %s", waitTimeout, what, now())
		}
	}
}

// serve starts the server and waits until it is ready.
func (s *site) serve() *program {
	s.t.Helper()
	p := s.start("server", "-c", "server.yaml")
	s.server = p
	s.until("the server is ready", func() bool {
		select {
		case <-p.done:
			s.t.Fatalf("the server ended:\n%s", p.out)
		default:
		}
		return s.readiness() == ""
	}, s.readiness)
	return p
}

// refuses starts the server, expects it to exit with an error, and returns its output.
func (s *site) refuses() string {
	s.t.Helper()
	p := s.start("server", "-c", "server.yaml")
	select {
	case <-p.done:
	case <-time.After(waitTimeout):
		s.t.Fatalf("the server runs:\n%s", p.out)
	}
	if p.cmd.ProcessState.Success() {
		s.t.Fatalf("the server ended as if all were well:\n%s", p.out)
	}
	return p.out.String()
}

// agent starts an agent that trusts trusted.pem, and waits until it has an identity.
func (s *site) agent() *program {
	s.t.Helper()
	p := s.start("agent", "-c", "agent.yaml")
	s.until("the agent has an identity", func() bool { return s.svid() != "" }, p.out.String)
	return p
}

// svid is what the agent serves; empty if it serves nothing.
func (s *site) svid() string {
	out, err := s.try("chancery svid fetch --socket agent.sock")
	if err != nil {
		return ""
	}
	return out
}

// trusts checks that a fresh agent that trusts only trusted.pem gets an identity.
func (s *site) trusts() {
	s.t.Helper()
	s.agent().kill()
}

// refusesRoots checks that a fresh agent that trusts only trusted.pem gets no identity.
func (s *site) refusesRoots() {
	s.t.Helper()
	p := s.start("agent", "-c", "agent.yaml")
	s.until("the agent says why", func() bool {
		return strings.Contains(p.out.String(), "unknown authority") || strings.Contains(p.out.String(), "does not verify") || strings.Contains(p.out.String(), "verif")
	}, p.out.String)
	if s.svid() != "" {
		s.t.Error("an agent got an identity though it does not trust the root")
	}
	p.kill()
}

// status returns `status -o json`.
func (s *site) status() (out struct {
	CA struct {
		Document struct{ Version uint64 }
		Store    struct {
			Error, Driver, ImportedBy string
			Replicas                  []struct {
				Name         string
				DeclaredDead *time.Time
			}
		}
	}
	Findings []struct{ ID string }
}) {
	s.t.Helper()
	text, _ := s.try("chancery status -c server.yaml -o json 2>/dev/null")
	if err := json.Unmarshal([]byte(text), &out); err != nil {
		s.t.Fatalf("%v: %s", err, text)
	}
	return out
}

// initialized is a machine with an authority; trusted.pem has its roots.
func initialized(t *testing.T, state string) *site {
	t.Helper()
	s := newSite(t, state)
	s.sh("chancery authority init -c server.yaml && cp roots.pem trusted.pem")
	return s
}

const revoked = "spiffe://cluster.local/ns/foo/sa/"

const export = "chancery state export -c server.yaml -o backup.json"

func keepTest(t *testing.T) {
	const check = "chancery state import -c server.yaml backup.json --dry-run"
	s := initialized(t, "")
	s.serve()
	out := s.sh(export)
	for _, want := range []string{"Exported version ", "the sealing key, without which", "audit logs and issuance logs"} {
		if !strings.Contains(out, want) {
			t.Errorf("it does not say %q:\n%s", want, out)
		}
	}
	if info, err := os.Stat(s.path("backup.json")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if out := s.sh(check); !strings.Contains(out, "Nothing was changed") {
		t.Errorf("beside the running server: %s", out)
	}
	if out, err := s.try(export); err == nil || !strings.Contains(out, "backup.json already exists; choose another file name") {
		t.Errorf("over the last one: %v %s", err, out)
	}
	// On another machine, with config and sealing key.
	other := newSite(t, "")
	s.sh("cp backup.json " + other.dir + "; cp secret/state.key " + other.dir + "/secret/")
	out = other.sh(check)
	if !strings.Contains(out, "Export of cluster.local: version ") || !strings.Contains(out, "Nothing was changed (--dry-run).") {
		t.Error(out)
	}
	if left := other.sh("ls store"); left != "" {
		t.Errorf("a look left %s", left)
	}
}

func storeLostTest(t *testing.T, blocks []string) {
	s := packaged(t)
	s.sh("chancery authority init -c server.yaml && cp lib/roots.pem trusted.pem")
	server := s.serve()
	agent := s.agent()
	s.sh("chancery revoke " + revoked + "early -c server.yaml --wait 0s && chancery state export -c server.yaml -o backup.json && chancery revoke " + revoked + "late -c server.yaml --wait 0s")
	version := s.status().CA.Document.Version
	server.kill()
	s.sh("rm lib/state.db* lib/roots.pem")
	admin := strings.TrimSpace(s.sh("id -un"))
	if out := s.refuses(); !strings.Contains(out, "no document found") {
		t.Errorf("without a store: %s", out)
	}

	out := s.paste(blocks[0])
	if !strings.Contains(out, " 1 revocation\n") || !strings.Contains(out, "Revocations made after the export are lost") || !strings.Contains(out, "Restored as version 4294967296, by "+admin+" (unix:") {
		t.Error(out)
	}
	s.sh("cmp lib/roots.pem trusted.pem")
	st := s.status()
	if st.CA.Document.Version <= version || !strings.HasPrefix(st.CA.Store.ImportedBy, admin+" (unix:") {
		t.Errorf("%+v", st)
	}
	list := s.sh("chancery revoke list -c server.yaml")
	if !strings.Contains(list, revoked+"early") || strings.Contains(list, revoked+"late") {
		t.Error(list)
	}
	for _, want := range []string{"revoke " + revoked + "late", "state import of version"} {
		if !strings.Contains(out, want) {
			t.Errorf("the audit log does not say %q:\n%s", want, out)
		}
	}
	// The agent that kept running receives the new CRLs, whose numbers have kept increasing.
	s.until("the agent has the new CRLs", func() bool { return regexp.MustCompile(`(?m)^CRL 42949\d{5} `).MatchString(s.svid()) }, func() string { return s.svid() + agent.out.String() })
	agent.kill()
	s.trusts()
}

// database creates a PostgreSQL database. state returns the config value with which a replica uses it.
func database(t *testing.T) (c *pgtest.Cluster, name string, state func(replica string) string) {
	t.Helper()
	c = pgtest.Shared(t)
	name = c.Database(t)
	return c, name, func(replica string) string {
		return fmt.Sprintf("{postgres: {url: %q}, sealingKey: secret/state.key, replica: %s, dir: .}", c.URL(name, pgtest.Admin), replica)
	}
}

func storeLostRunningTest(t *testing.T, blocks []string) {
	c, name, state := database(t)
	s := initialized(t, state("ca-1"))
	s.serve()
	agent := s.agent()
	s.sh("chancery state export -c server.yaml -o earlier.json")
	s.sh("chancery revoke " + revoked + "late -c server.yaml --wait 0s")
	lose := func() {
		c.Exec(t, name, "DROP SCHEMA chancery CASCADE")
		s.until("status says that the store is down", func() bool {
			return slices.Contains(s.status().Findings, struct{ ID string }{"store.down"})
		}, func() string { return fmt.Sprint(s.status()) })
	}
	restored := func(epoch uint64) {
		s.until("the server works by what was restored", func() bool {
			st := s.status().CA
			return st.Document.Version>>32 > epoch && st.Store.Error == "" && s.readiness() == ""
		}, func() string { return fmt.Sprint(s.status()) + s.readiness() })
		if list := s.sh("chancery revoke list -c server.yaml"); !strings.Contains(list, revoked+"late") {
			t.Error(list)
		}
	}
	lose()
	s.trustsBeside(agent)

	// Restoring an export that lacks a revocation does not remove that revocation from the server.
	out := s.sh("chancery state import -c server.yaml earlier.json --as admin --confirm cluster.local")
	if !strings.Contains(out, "Restored as version 4294967296") ||
		!strings.Contains(out, "kept: the revocation of "+revoked+"late") {
		t.Error(out)
	}
	restored(0)

	epoch := s.status().CA.Document.Version >> 32
	lose()
	if out := s.paste(blocks[0]); !strings.Contains(out, "this is the version that the server is using") {
		t.Error(out)
	}
	restored(epoch)
	s.sh("chancery revoke " + revoked + "later -c server.yaml --wait 0s")
	agent.kill()
	s.trusts()
}

// trustsBeside stops the running agent and checks that a fresh one gets an identity.
func (s *site) trustsBeside(agent *program) {
	s.t.Helper()
	agent.kill()
	s.trusts()
}

func rolledBackTest(t *testing.T, blocks []string) {
	c, name, state := database(t)
	s := initialized(t, state("ca-1"))
	s.serve()
	c.Exec(t, name, "CREATE TABLE old AS SELECT * FROM chancery.document")
	s.sh("chancery revoke " + revoked + "late -c server.yaml --wait 0s")
	version := s.status().CA.Document.Version
	c.Exec(t, name, "DELETE FROM chancery.document", "INSERT INTO chancery.document SELECT * FROM old")
	s.until("the server says so", func() bool { return strings.Contains(s.readiness(), "rolled back or replaced") }, s.readiness)

	s.sh(export)
	const early = "chancery state import -c server.yaml backup.json --as admin --confirm cluster.local"
	if out, err := s.try(early); err == nil || !strings.Contains(out, "a server is running on") {
		t.Errorf("while the server runs: %v %s", err, out)
	}

	out := s.paste(blocks[0])
	exported := fmt.Sprintf("Exported version %d ", version)
	for _, want := range []string{exported, "which is replaced by version 4294967296"} {
		if !strings.Contains(out, want) {
			t.Errorf("it does not say %q:\n%s", want, out)
		}
	}
	if list := s.sh("chancery revoke list -c server.yaml"); !strings.Contains(list, revoked+"late") {
		t.Error(list)
	}
	s.trusts()

	s.server.stop()
	c.Exec(t, name, "DELETE FROM chancery.document", "INSERT INTO chancery.document SELECT * FROM old")
	if out := s.refuses(); !strings.Contains(out, "rolled back or replaced") {
		t.Error(out)
	}
}

func bundleKeyLostTest(t *testing.T, blocks []string) {
	s := initialized(t, "")
	s.serve()
	s.trusts() // which leaves the agent with the pin
	s.sh(export + " && chancery revoke " + revoked + "late -c server.yaml --wait 0s")
	s.server.stop()
	settings, err := server.Load(s.path("server.yaml"), extensions.Server())
	if err != nil {
		t.Fatal(err)
	}
	st, err := settings.Storage.OpenState(t.Context())
	if err == nil {
		err = replica.Change(t.Context(), st.Store, st.Sealer, func(next *document.Document) error {
			next.State(settings.Storage.Domain()).BundleKey.Key[20] ^= 1
			return nil
		})
		st.Store.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	s.serve()
	findings := func() string { return fmt.Sprint(s.status().Findings) }
	s.until("status reports it", func() bool { return strings.Contains(findings(), "bundle-key.unusable") }, findings)

	s.paste("BACKUP=backup.json\n" + blocks[0])
	if strings.Contains(findings(), "bundle-key.unusable") {
		t.Error("the key is still damaged")
	}
	s.sh("chancery revoke list -c server.yaml | grep " + revoked + "late")
	s.trusts()
}

// second is another machine on the same store.
func (s *site) second(state string) *site {
	s.t.Helper()
	other := newSite(s.t, state)
	s.sh("cp trusted.pem " + other.dir + "; cp secret/state.key " + other.dir + "/secret/")
	return other
}

func serverLostTest(t *testing.T, blocks []string) {
	_, _, state := database(t)
	s := initialized(t, state("ca-1"))
	s.serve()
	other := s.second(state("ca-2"))
	gone := other.serve()
	other.trusts()
	s.until("both are known", func() bool {
		return strings.Contains(s.sh("chancery replica list -c server.yaml"), "replica ca-2, log")
	}, func() string { return s.sh("chancery replica list -c server.yaml") })
	gone.kill()
	os.RemoveAll(other.dir)

	if out := s.paste(blocks[0]); !strings.Contains(out, "Replica ca-2 is declared dead") {
		t.Error(out)
	}
	if out := s.sh("chancery replica forget ca-2 -c server.yaml -o json"); !strings.Contains(out, `"declaredDead": true`) {
		t.Errorf("replica forget -o json: %s", out)
	}
	st := s.status()
	if len(st.CA.Store.Replicas) != 2 || st.CA.Store.Replicas[0].DeclaredDead != nil || st.CA.Store.Replicas[1].DeclaredDead == nil {
		t.Errorf("%+v", st.CA.Store)
	}
	s.trusts()
	again := s.second(state("ca-2")) // its replacement, under the same name
	again.serve()
	again.trusts()
	if out := again.sh("chancery replica list -c server.yaml -o json"); strings.Count(out, `"name": "ca-2"`) != 2 || strings.Count(out, "declaredDead") != 1 {
		t.Error(out)
	}
}

func serversLostTest(t *testing.T, blocks []string) {
	s := initialized(t, "")
	s.serve().kill()
	s.sh("rm -r log audit.jsonl state.mark roots.pem")
	if out := s.refuses(); !strings.Contains(out, "replica forget server") && !strings.Contains(out, "issuance log") {
		t.Error(out)
	}
	s.paste(blocks[0])
	s.serve()
	s.trusts()
	s.sh("cmp roots.pem trusted.pem")
	for _, out := range []string{s.sh("chancery log verify log")} {
		if !strings.Contains(out, "clean") {
			t.Error(out)
		}
	}
}

func logLostTest(t *testing.T, blocks []string) {
	s := initialized(t, "")
	s.serve().stop()
	s.sh("mv log log.broken")
	if out := s.refuses(); !strings.Contains(out, "issuance log") {
		t.Error(out)
	}
	s.paste(blocks[0])
	server := s.serve()
	s.trusts()
	// Certificates in the lost log cannot be found, so the result is reported as incomplete.
	if out, err := s.try("chancery revoke --issued-before 0s --dry-run -c server.yaml"); err == nil || !strings.Contains(out, "INCOMPLETE") {
		t.Errorf("%v %s", err, out)
	}
	server.stop()
	s.sh("rm state.mark")
	if out := s.refuses(); !strings.Contains(out, "high-water mark") || !strings.Contains(out, "chancery replica forget server") {
		t.Error(out)
	}
	s.paste(blocks[0])
	s.sh("mv log log.second") // the forgotten replica rejoins with a new log
	s.serve()
	s.trusts()
}

// keyLostTest uses an offline root.
func keyLostTest(t *testing.T, blocks []string) {
	testenv.Program(t, "openssl")
	s := packaged(t)
	s.write("root.cnf", "[req]\ndistinguished_name = dn\n[dn]\n[v3_root]\nbasicConstraints = critical, CA:TRUE\nkeyUsage = critical, keyCertSign, cRLSign\nsubjectKeyIdentifier = hash\n")
	s.sh("openssl ecparam -name prime256v1 -genkey -noout -out root.key && openssl req -x509 -new -key root.key -subj '/O=Example/CN=Example root' -days 3650 -out root.pem -config root.cnf -extensions v3_root")
	s.write("ski.ext", "subjectKeyIdentifier = hash\nauthorityKeyIdentifier = keyid\n")
	const sign = "openssl x509 -req -in issuer.csr -CA root.pem -CAkey root.key -days 30 -copy_extensions copyall -extfile ski.ext -out issuer.pem"
	s.sh("chancery authority init -c server.yaml --root root.pem && cp lib/roots.pem trusted.pem && chancery authority csr -c server.yaml > issuer.csr && " + sign + " && chancery authority import -c server.yaml issuer.pem")
	server := s.serve()
	agent := s.agent()
	s.sh("chancery state export -c server.yaml -o backup.json && rm lib/state.key issuer.csr issuer.pem")
	s.trustsBeside(agent) // the server has it in memory
	server.stop()
	if out, err := s.try("chancery state import -c server.yaml backup.json --dry-run"); err == nil || !strings.Contains(out, "restoring an export requires the sealing key that it was created with") {
		t.Errorf("without the sealing key: %v %s", err, out)
	}
	s.paste(blocks[0])
	s.sh(sign)
	s.sh("chancery authority import -c server.yaml issuer.pem")
	s.serve()
	s.sh("rm agent.sock.bundle") // a new authority has another bundle key
	s.trusts()
	if out, err := s.try("chancery state import -c server.yaml backup.json --dry-run"); err == nil || !strings.Contains(out, "it was created with sealing key ID") {
		t.Errorf("with another sealing key: %v %s", err, out)
	}
}

// expiredRootTest uses a root that expires within seconds. The agent keeps running, and has only that root.
func expiredRootTest(t *testing.T, blocks []string) {
	s := newSite(t, "")
	root, key, end := shortRoot(t, 25*time.Second)
	s.write("root.pem", root)
	s.sh("chancery authority init -c server.yaml --root root.pem && cp roots.pem trusted.pem && chancery authority csr -c server.yaml > issuer.csr")
	s.write("issuer.pem", key(s.sh("cat issuer.csr")))
	s.sh("chancery authority import -c server.yaml issuer.pem")
	s.serve()
	agent := s.agent()
	s.sh("chancery revoke " + revoked + "early -c server.yaml --wait 0s")
	time.Sleep(time.Until(end)) // there is no event for the expiry of a certificate
	s.until("nothing is issued", func() bool { return s.readiness() != "" }, s.readiness)
	s.server.stop()
	s.start("server", "-c", "server.yaml")
	s.until("the server starts again, and names the recipe", func() bool {
		return strings.Contains(s.readiness(), "#the-root-has-expired")
	}, s.readiness)

	s.paste(blocks[0])
	s.until("the agent has an SVID under the new root", func() bool {
		_, err := s.try("chancery svid fetch --socket agent.sock -o pem | grep -F \"$(sed -n 3p roots.pem)\"")
		return err == nil && s.svid() != ""
	}, agent.out.String)
	s.sh("! cmp -s roots.pem trusted.pem && chancery revoke list -c server.yaml | grep " + revoked + "early")
}

func newCATest(t *testing.T, blocks []string) {
	s := packaged(t)
	s.sh("chancery authority init -c server.yaml && cp lib/roots.pem trusted.pem")
	s.serve()
	s.trusts()
	s.paste(blocks[0])
	if s.sh("cat lib/state.key") == s.sh("cat old/state.key") {
		t.Error("the new CA has the old sealing key")
	}
	s.refusesRoots()
	s.sh("cp lib/roots.pem trusted.pem && chancery machine ca-pin -c server.yaml >trusted.pem.pin")
	s.trusts()
}

func moveTest(t *testing.T, blocks []string) {
	s := initialized(t, "")
	server := s.serve()
	s.sh("chancery revoke " + revoked + "early -c server.yaml --wait 0s")
	s.sh("chancery join-token create --name vm -c server.yaml")
	s.sh(blocks[0])
	refused := func(command, want string) {
		t.Helper()
		if out, err := s.try(command); err == nil || !strings.Contains(out, want) {
			t.Errorf("want %q, got %v: %s", want, err, out)
		}
	}
	refused(blocks[1], "a server is running")
	server.stop()
	_, _, state := database(t)
	text := s.sh("cat server.yaml")
	s.write("server.yaml", regexp.MustCompile(`(?m)^state: .*$`).ReplaceAllString(text, "state: "+state("server")))
	s.sh("sed 's/replica: server/replica: other/' server.yaml >renamed.yaml")
	refused("chancery state move -c renamed.yaml --from old.yaml", "state.replica to server")
	s.sh(blocks[1])
	refused(blocks[1], "moved already")
	refused("chancery state move -c old.yaml --from server.yaml --stopped server", "already has a state")
	s.serve()
	s.sh("chancery join-token list -c server.yaml | grep vm")
	if list := s.sh("chancery revoke list -c server.yaml"); !strings.Contains(list, revoked+"early") {
		t.Error(list)
	}
	s.trusts()
	other := s.second(state("ca-2"))
	other.serve()
	other.trusts()
}

func lookTest(t *testing.T, blocks []string) {
	s := initialized(t, "")
	s.serve()
	if out := s.paste(blocks[0]); !strings.Contains(out, "replica server, log ") || !strings.Contains(out, "store            sqlite, ") {
		t.Error(out)
	}
}

// shortRoot returns a short-lived root and a function that signs CSRs under it.
func shortRoot(t *testing.T, lifetime time.Duration) (root string, sign func(csr string) string, end time.Time) {
	t.Helper()
	key := tokentest.Keys()["p384"]
	now := time.Now()
	end = now.Add(lifetime).Truncate(time.Second)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: now.Add(-time.Minute), NotAfter: end, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, SubjectKeyId: []byte{1, 2, 3, 4}}
	template.Subject.CommonName = "short root"
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	made, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	encode := func(der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	return encode(der), func(csr string) string {
		block, _ := pem.Decode([]byte(csr))
		if block == nil {
			t.Fatalf("no request: %s", csr)
		}
		req, err := x509.ParseCertificateRequest(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		ski, err := x509.MarshalPKIXPublicKey(req.PublicKey)
		if err != nil {
			t.Fatal(err)
		}
		issuer := &x509.Certificate{SerialNumber: big.NewInt(2), Subject: req.Subject, NotBefore: now.Add(-time.Minute), NotAfter: end, IsCA: true, BasicConstraintsValid: true,
			MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, SubjectKeyId: ski[len(ski)-20:], URIs: req.URIs}
		der, err := x509.CreateCertificate(rand.Reader, issuer, made, req.PublicKey, key)
		if err != nil {
			t.Fatal(err)
		}
		return encode(der)
	}, end
}

func machineLostTest(t *testing.T) {
	s := initialized(t, "")
	server := s.serve()
	s.sh(export)
	server.kill()
	for _, logs := range []string{"audit.jsonl", "audit.jsonl log"} {
		empty := newSite(t, "")
		s.sh("cp -RLp backup.json secret/state.key trusted.pem " + logs + " " + empty.dir)
		empty.sh(`mv state.key secret/
			chancery state import -c server.yaml backup.json --as admin --confirm cluster.local
			chancery replica forget -c server.yaml server`)
		server = empty.serve()
		empty.trusts()
		out, err := empty.try("chancery revoke " + revoked + "late -c server.yaml --wait 0s")
		if lost := logs == "audit.jsonl"; (err != nil) != lost || strings.Contains(out, "may be valid until") != lost {
			t.Errorf("with %s: %v: %s", logs, err, out)
		}
		server.stop()
	}
}

func sqliteLostTest(t *testing.T, blocks []string) {
	s := packaged(t)
	s.sh("chancery authority init -c server.yaml && cp lib/roots.pem trusted.pem")
	s.serve()
	s.sh("chancery revoke " + revoked + "late -c server.yaml --wait 0s && rm lib/state.db*")
	findings := func() string { return fmt.Sprint(s.status().Findings) }
	s.until("status reports the loss", func() bool { return strings.Contains(findings(), "store.down") }, findings)
	s.paste(blocks[1])
	s.sh("chancery revoke list -c server.yaml | grep " + revoked + "late")
	s.trusts()
}

func resealTest(t *testing.T, blocks []string) {
	_, _, state := database(t)
	s := initialized(t, state("ca-1"))
	other := s.second(state("ca-2"))
	first := s.serve()
	second := other.serve()
	s.trusts()
	old := s.sh("cat secret/state.key")
	tooEarly := func(step int, want string) {
		if step != 1 {
			return
		}
		if out, err := s.tryPaste("cd secret\n" + blocks[2]); err == nil || !strings.Contains(out, want) {
			t.Fatalf("want %q, got %v: %s", want, err, out)
		}
	}
	for step, block := range blocks {
		s.paste("cd secret\n" + block)
		s.sh("cp secret/state.key " + other.dir + "/secret/")
		tooEarly(step, "restart it first")
		first.stop()
		first = s.serve()
		tooEarly(step, "replica ca-2 does not use this server's primary sealing key")
		second.stop()
		second = other.serve()
	}
	if now := s.sh("cat secret/state.key"); now == old || len(now) != len(old) {
		t.Error("the file must hold only the new key")
	}
	s.agent()
	s.sh("chancery rotate start --issuer --now -c server.yaml && chancery state export -c server.yaml -o backup.json")
	status := func() string { return s.sh("chancery rotate status -c server.yaml -o json") }
	s.until("the resealed root key signs an issuer", func() bool { return strings.Contains(status(), "toIssuer") }, status)
	s.write("secret/state.key", old)
	if _, err := s.try("chancery state import -c server.yaml backup.json --dry-run"); err == nil {
		t.Error("the old key still opens the state")
	}
}
