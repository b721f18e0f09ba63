package selector

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/sds/socket"
)

// TestMain makes the test binary a workload, which stays connected until the test closes the connection.
func TestMain(m *testing.M) {
	address := os.Getenv("SELECTOR_TEST_SOCKET")
	if address == "" {
		os.Exit(m.Run())
	}
	conn, err := net.Dial("unix", address)
	must(err)
	if _, err := conn.Read(make([]byte, 1)); err == nil { // asked to change its user
		must(syscall.Setuid(4321))
		conn.Write([]byte{0})
		io.Copy(io.Discard, conn)
	}
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

type workload struct {
	socket.Peer
	conn net.Conn
}

// start runs a command that ends up executing the test binary, and accepts its connection.
func start(t *testing.T, cmd *exec.Cmd) workload {
	t.Helper()
	address := fmt.Sprintf("@selector-test-%d-%p", os.Getpid(), cmd)
	l, err := net.Listen("unix", address)
	must(err)
	defer l.Close()
	cmd.Env = append(os.Environ(), "SELECTOR_TEST_SOCKET="+address)
	cmd.Stderr = os.Stderr
	must(cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	l.(*net.UnixListener).SetDeadline(time.Now().Add(time.Minute))
	conn, err := l.Accept()
	must(err)
	conn, info, err := socket.Credentials{}.ServerHandshake(conn)
	must(err)
	t.Cleanup(func() { conn.Close() })
	return workload{info.(socket.Info).Peer, conn}
}

// install copies the test binary with a suffix, and returns its path and hash.
func install(t *testing.T, suffix string) (path, hash string) {
	data, err := os.ReadFile("/proc/self/exe")
	must(err)
	data = append(data, suffix...)
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(err)
	must(os.Chmod(filepath.Dir(dir), 0o755))
	path = filepath.Join(dir, "app")
	must(os.WriteFile(path, data, 0o755))
	return path, fmt.Sprintf("%x", sha256.Sum256(data))
}

// expect checks comma-separated selectors against "yes", "no" or the reason of a failure.
func expect(t *testing.T, p *Process, want string, sets ...string) {
	t.Helper()
	for _, selectors := range sets {
		set, err := ParseAll(strings.Split(selectors, ","))
		must(err)
		ok, err := p.Matches(set)
		got := reasonOf(err)
		if ok {
			got += "yes"
		} else if err == nil {
			got = "no"
		}
		if got != want {
			t.Errorf("%s: got %s (%v), want %s", selectors, got, err, want)
		}
	}
}

var otherHash = "sha256:" + strings.Repeat("0", 64)

func TestUsersAndGroups(t *testing.T) {
	testenv.NeedPrivileges(t)
	path, _ := install(t, "")
	cmd := exec.Command(path)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1234, Gid: 55, Groups: []uint32{0, 66}}}
	p := new(Attestor).Process(start(t, cmd).Peer)
	expect(t, p, "yes", "uid:1234", "gid:55", "gid:66", "group:root", "uid:1234,gid:55,gid:66,path:"+path)
	expect(t, p, "no", "uid:0", "user:root", "user:no-such-user", "group:no-such-group", "gid:6", "uid:1234,gid:77")
	if ok, _ := p.Matches(nil); ok {
		t.Error("the empty set matches")
	}

	w := start(t, exec.Command(path))
	w.conn.Write([]byte{0})
	w.conn.Read(make([]byte, 1))
	p = new(Attestor).Process(w.Peer)
	expect(t, p, "yes", "user:root")
	expect(t, p, ReasonChangedUser, "gid:66")
}

func TestBinaries(t *testing.T) {
	path, hash := install(t, "")
	must(os.Symlink(path, path+".symlink"))
	must(os.Link(path, path+".link"))
	peer := start(t, exec.Command(path)).Peer
	a := new(Attestor)
	expect(t, a.Process(peer), "yes", "path:"+path, "path:"+path+".symlink", "sha256:"+hash)
	expect(t, a.Process(peer), "no", "path:"+path+".link", "path:/no/such/file", "path:"+path+","+otherHash)

	small := (&Attestor{MaxBinarySize: 1000}).Process(peer)
	expect(t, small, ReasonBinaryTooLarge, "path:"+path+",sha256:"+hash)
	expect(t, small, "no", "path:/bin/sh,sha256:"+hash)

	upgrade, _ := install(t, "upgrade")
	must(os.Rename(upgrade, path))
	must(os.WriteFile(path+" (deleted)", nil, 0o755))
	expect(t, a.Process(peer), ReasonBinaryDeleted, "path:"+path)
	expect(t, a.Process(peer), "no", "path:"+path+" (deleted)", "path:"+path+","+otherHash)
	expect(t, a.Process(peer), "yes", "sha256:"+hash)
}

func TestMountNamespaces(t *testing.T) {
	testenv.NeedPrivileges(t)
	path, hash := install(t, "")
	other, _ := install(t, "other")
	run := func(source string) *Process {
		cmd := exec.Command("sh", "-c", `mount --bind -o ro "$1" "$2" && exec "$2/app"`, "sh",
			filepath.Dir(source), filepath.Dir(path))
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		return new(Attestor).Process(start(t, cmd).Peer)
	}
	expect(t, run(path), "yes", "path:"+path, "sha256:"+hash) // as with ProtectSystem
	expect(t, run(other), "no", "path:"+path, "sha256:"+hash)
}

func TestUnitOfARealCgroup(t *testing.T) {
	testenv.NeedPrivileges(t)
	var slice string
	for _, root := range []string{"/sys/fs/cgroup/unified", "/sys/fs/cgroup"} {
		if _, err := os.Stat(root + "/cgroup.controllers"); err == nil {
			slice = fmt.Sprintf("%s/selectortest%d.slice", root, os.Getpid())
		}
	}
	if err := os.Mkdir(slice, 0o755); err != nil {
		t.Skipf("needs a writable cgroup v2 hierarchy: %v", err)
	}
	for _, dir := range []string{"", "/ci.service", "/ci.service/web.service"} {
		must(os.MkdirAll(slice+dir, 0o755))
		t.Cleanup(func() { os.Remove(slice + dir) })
	}
	peer := start(t, exec.Command("/proc/self/exe")).Peer
	must(os.WriteFile(slice+"/ci.service/web.service/cgroup.procs", fmt.Append(nil, peer.PID), 0))
	expect(t, new(Attestor).Process(peer), "yes", "unit:ci.service")
	expect(t, new(Attestor).Process(peer), "no", "unit:web.service")
}

func TestAFailingAttestorIsAnError(t *testing.T) {
	cmd := exec.Command("/proc/self/exe")
	peer := start(t, cmd).Peer
	uid := fmt.Sprint("uid:", peer.UID)
	needProc := []string{uid + ",gid:4242", uid + ",unit:a.service", uid + ",path:/bin/sh", uid + "," + otherHash}

	hidden := peer
	reused := peer
	hidden.PID = 0
	reused.Start-- // as if the PID had belonged to an earlier process
	expect(t, new(Attestor).Process(hidden), ReasonNotVisible, needProc...)
	expect(t, new(Attestor).Process(reused), ReasonExited, needProc...)

	cmd.Process.Kill()
	cmd.Wait()
	p := new(Attestor).Process(peer)
	expect(t, p, ReasonExited, needProc...)
	expect(t, p, "yes", uid)
	expect(t, p, "no", "uid:4242,path:/bin/sh")
}

func TestHashesAreCachedUntilTheFileChanges(t *testing.T) {
	path := filepath.Join(t.TempDir(), "app")
	var c hashCache
	check := func(content string, cached int) {
		t.Helper()
		got, err := c.of(path, 100)
		if want := fmt.Sprintf("%x", sha256.Sum256([]byte(content))); got != want || len(c.hashes) != cached {
			t.Errorf("got %s, %v, %d cached; want %s, %d cached", got, err, len(c.hashes), want, cached)
		}
	}
	changed := func() time.Time {
		info, err := os.Stat(path)
		must(err)
		at, _ := changeTime(info)
		return at
	}
	synctest.Test(t, func(t *testing.T) {
		must(os.WriteFile(path, []byte("one"), 0o755))
		must(os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
		first := changed()
		time.Sleep(time.Until(first))
		check("one", 0)
		time.Sleep(time.Hour)
		check("one", 1)
		check("one", 1)
		for changed().Equal(first) {
			must(os.WriteFile(path, []byte("two"), 0o755))
			must(os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
		}
		check("two", 2)
	})
}
