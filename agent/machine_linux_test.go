package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/process"
)

func TestMachineConfig(t *testing.T) {
	s := must(parseConfig([]byte("machine: {stateDir: state}"), "/etc/x/agent.yaml", nil))
	for _, path := range []string{s.Consumers, s.Cache.File, s.Cache.KeyFile} {
		if filepath.Dir(path) != "/etc/x/state" {
			t.Errorf("%s is outside the state directory", path)
		}
	}
	for _, key := range []string{
		"node: {}", "identity: spiffe://a/b", "allowUIDs: [1]", "serverRoots: r", "tokenFile: t", "trustDomain: a",
		"cluster: c", "bundle: b", "files: [d]",
	} {
		name, _, _ := strings.Cut(key, ":")
		_, err := parseConfig([]byte("machine: {}\n"+key), "agent.yaml", nil)
		if err == nil || !strings.Contains(err.Error(), name+" cannot be combined with machine") {
			t.Errorf("%s: %v", key, err)
		}
	}
	s = must(FromConfig(Config{Machine: &MachineConfig{StateDir: t.TempDir()}}))
	if err := Serve(t.Context(), s, slog.New(slog.DiscardHandler)); !errors.Is(err, join.ErrNotEnrolled) {
		t.Errorf("without an enrollment: %v", err)
	}
	if refusalNotEnrolled != csr.ReasonMachineUnknown {
		t.Errorf("the server refuses an evicted machine with %s", csr.ReasonMachineUnknown)
	}
}

// offlineMachine returns a machine whose requests fail at once, and a function that gives it a list. Each
// registration has one selector, which is also its ID.
func offlineMachine(t *testing.T) (*machine, func(version uint64, selectors ...string)) {
	s := must(FromConfig(Config{Machine: &MachineConfig{StateDir: t.TempDir()}}))
	s.enrolled = &join.Machine{Name: "vm1"}
	logger := slog.New(slog.DiscardHandler)
	reg := prometheus.NewRegistry()
	table := must(consumers.Open(consumers.Config{File: s.Consumers, Logger: logger}))
	config := IdentityConfig{Logger: logger, Table: table, Observe: func(error) {}}
	m := newMachine(s)
	must(0, m.open(modeConfig{settings: s, identities: config, metrics: reg, status: fixedNotices(nil)}))
	m.client = client.New(client.Config{Domain: domainOf("own.test"), Token: func(context.Context) (string, error) {
		return "", errors.New("offline")
	}})
	t.Cleanup(func() { m.workers.Wait(); table.Close() })
	return m, func(version uint64, selectors ...string) {
		list := &chanceryv1.MachineRegistrations{Version: version}
		for _, s := range selectors {
			list.Registrations = append(list.Registrations,
				&chanceryv1.Registration{Id: s, SpiffeId: "spiffe://own.test/web", Selectors: []string{s}})
		}
		m.SetRegistrations(t.Context(), list)
	}
}

func refusalOf(t *testing.T, m *machine, peer socket.Peer) string {
	_, err := m.attest(t.Context(), peer)
	if r, ok := errors.AsType[*sds.Refused](err); ok {
		return r.Reason
	}
	return fmt.Sprint(err)
}

func TestMachineListsAndRefusals(t *testing.T) {
	m, list := offlineMachine(t)
	for _, c := range []struct {
		name, want string
		change     func()
	}{
		{"a match", "<nil>", func() { list(5, "uid:7") }},
		{"an older list", "<nil>", func() { list(4) }},
		{"a server's error", "<nil>", func() {
			m.SetRegistrations(t.Context(), &chanceryv1.MachineRegistrations{Version: 6, Error: "down"})
		}},
		{"a failing attestor beside a match", "process_not_visible", func() { list(6, "uid:7", "path:/bin/x") }},
		{"an unknown selector type", reasonNotRegistered, func() { list(7, "future:7") }},
		{"eviction", reasonEvicted, func() { m.evict("test", 9) }},
		{"a replica that has missed the eviction", reasonEvicted, func() { list(8, "uid:7") }},
		{"a later state that admits the machine", "<nil>", func() { list(10, "uid:7") }},
		{"a refusal", reasonEvicted, func() { m.evict("test", 0) }},
		{"the state from before the refusal", reasonEvicted, func() { list(10, "uid:7") }},
		{"the eviction's version after the refusal", reasonEvicted, func() { m.evict("test", 12); list(11, "uid:7") }},
	} {
		c.change()
		if got := refusalOf(t, m, socket.Peer{UID: 7}); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
	if _, _, err := m.DefaultIdentity(socket.Peer{UID: 7}); err == nil || !strings.Contains(err.Error(), "was evicted") {
		t.Errorf("the default identity after the eviction: %v", err)
	}
}

func TestAnIgnoredRegistrationIsReportedWhileItIsListed(t *testing.T) {
	m, list := offlineMachine(t)
	list(1, "future:7")
	if got := fmt.Sprint(m.Notices()); !strings.Contains(got, "fallback: it ignores registration future:7") {
		t.Errorf("the notices are %s", got)
	}
	list(2, "uid:7")
	if got := m.Notices(); got != nil {
		t.Errorf("the notices are %s", got)
	}
}

func TestMachineRequestsOnlyTheSVIDsThatProcessesNeed(t *testing.T) {
	m, list := offlineMachine(t)
	expect := func(want string) {
		t.Helper()
		if got := fmt.Sprint(m.members()); got != want {
			t.Errorf("the agent keeps %s, want %s", got, want)
		}
	}
	list(1, "uid:7", "uid:8")
	expect("[]")
	source := must(m.attest(t.Context(), socket.Peer{UID: 7, GID: 9}))
	expect("[registration uid:7]")
	_, changed := source()
	list(2, "uid:8", "gid:9", "gid:10")
	for ; len(m.members()) == 0; _, changed = source() { // the connected process matches a new registration
		<-changed
	}
	expect("[registration gid:9]")
	if entries, _ := m.cacheEntries(); len(entries) != 3 {
		t.Errorf("the cache has %d registrations", len(entries))
	}
}

func TestMachineRefusesBinaryExecutedAfterConnecting(t *testing.T) {
	if path := os.Getenv("CONNECT_THEN_EXEC"); path != "" {
		connectThenExec(path)
	}
	sleep := must(filepath.EvalSymlinks(must(exec.LookPath("sleep"))))
	path := filepath.Join(t.TempDir(), "s")
	l := must(net.Listen("unix", path))
	defer l.Close()
	child := process.Start(t, process.Config{Name: "child", Path: must(os.Executable()),
		Args: []string{"-test.run=" + t.Name()}, Env: append(os.Environ(), "CONNECT_THEN_EXEC="+path)})
	conn, info, err := socket.Credentials{Executables: true}.ServerHandshake(must(l.Accept()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	peer := info.(socket.Info).Peer
	m, list := offlineMachine(t)
	list(1, "path:"+must(os.Executable()), "path:"+sleep)
	if got := refusalOf(t, m, peer); got != "<nil>" {
		t.Errorf("before exec: %s", got)
	}
	must(conn.Write([]byte{0}))
	process.Eventually(t, process.Timeout, "the child executes sleep", func() error {
		if exe, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", child.PID())); exe != sleep {
			return errors.New(exe)
		}
		return nil
	})
	if got := refusalOf(t, m, peer); got != reasonChangedBinary {
		t.Errorf("after exec: got %s, want %s", got, reasonChangedBinary)
	}
}

func connectThenExec(path string) {
	must(must(net.Dial("unix", path)).Read(make([]byte, 1)))
	panic(syscall.Exec(must(exec.LookPath("sleep")), []string{"sleep", "300"}, nil))
}

func TestRevocationFollowsAnUpdatedRegistration(t *testing.T) {
	m, list := offlineMachine(t)
	list(1, "uid:7")
	revoked := m.revocationOf(t.Context(), socket.Peer{UID: 7, GID: 9})
	await := func(want bool) {
		for changed := m.viewChanged.Next(); revoked() != want; changed = m.viewChanged.Next() {
			<-changed
		}
	}
	revoke := func() {
		t.Helper()
		if m.memberOf(m.current().all[0]).observeRevocation(&client.Refused{Reason: refusalRevoked}); !revoked() {
			t.Error("the revocation of the current registration's identity is ignored")
		}
	}
	await(false)
	revoke()
	list(2, "gid:9")
	await(false)
	revoke()
}

// pinning is an extension's Observer that pins the identity of process 1.
type pinning struct {
	Observer
	lists int
}

func (p *pinning) Listed() { p.lists++ }

func (*pinning) PinnedIdentity(peer socket.Peer) (string, bool) { return "/a", peer.PID == 1 }

func TestAProcessKeepsTheDefaultIdentityThatAnExtensionPins(t *testing.T) {
	m, _ := offlineMachine(t)
	observer := new(pinning)
	m.extensions = extensionParts{{Observer: observer}}
	list := func(names ...string) {
		l := new(chanceryv1.MachineRegistrations)
		for _, name := range names {
			l.Registrations = append(l.Registrations, &chanceryv1.Registration{
				Id: name, SpiffeId: "spiffe://own.test/" + name, Selectors: []string{"uid:7"},
			})
		}
		m.SetRegistrations(t.Context(), l)
	}
	expect := func(pid int32, want string) {
		t.Helper()
		var got []*registration
		if c, _, err := m.callerOf(t.Context(), socket.Peer{UID: 7, PID: pid}); err == nil {
			got = c.matched
		}
		if fmt.Sprint(got) != want {
			t.Errorf("process %d has %s, want %s", pid, got, want)
		}
	}
	list("b", "a")
	expect(1, "[registration a registration b]")
	expect(2, "[registration b registration a]")
	list("b")
	expect(1, "[]")
	expect(2, "[registration b]")
	if observer.lists != 2 || m.Registered("/a") || !m.Registered("/b") {
		t.Errorf("the extension was told of %d lists, and sees %v", observer.lists, m.current().all)
	}
}
