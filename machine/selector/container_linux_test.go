package selector

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
)

var (
	webID, otherID           = strings.Repeat("a", 64), strings.Repeat("b", 64)
	imageID, manifestID      = strings.Repeat("c", 64), strings.Repeat("d", 64)
	rootCgroup, rootlessPath = "/system.slice/docker-" + webID + ".scope", "/user.slice/libpod-" + webID + ".scope"
)

func ofUser(uid int) string {
	return fmt.Sprintf("/user.slice/user-%d.slice/user@%[1]d.service", uid) + rootlessPath
}

// runsWeb is an engine with one container, whose first process is 77.
func runsWeb(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/containers/" + webID + "/json", "/containers/" + otherID + "/json": // the latter is also its name
		fmt.Fprintf(w, `{"Id": %q, "Name": "/web", "Image": "sha256:%s", "State": {"Running": true, "Pid": 77},
			"Config": {"Image": "nginx", "Labels": {"app": "a=b", "empty": ""}}}`, webID, imageID)
	case "/images/sha256:" + imageID + "/json":
		fmt.Fprintf(w, `{"RepoDigests": ["nginx@sha256:%s"]}`, manifestID)
	default:
		http.NotFound(w, r)
	}
}

func socketDir(t *testing.T) string {
	testenv.NeedPrivileges(t)
	dir, err := os.MkdirTemp("", "engine") // short enough for a socket
	must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(os.Chmod(dir, 0o777))
	return dir
}

func setEffectiveUID(uid uintptr) {
	if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, 0, uid, 0); errno != 0 {
		panic(errno)
	}
}

// serveEngine serves a mock of the API as a user.
func serveEngine(t *testing.T, path string, uid uintptr, handler http.HandlerFunc) {
	listening := make(chan net.Listener)
	go func() {
		runtime.LockOSThread() // only this thread changes its user
		defer runtime.UnlockOSThread()
		setEffectiveUID(uid)
		l, err := net.Listen("unix", path)
		setEffectiveUID(0)
		must(err)
		listening <- l
	}()
	server := &http.Server{Handler: handler}
	go server.Serve(<-listening)
	t.Cleanup(func() { server.Close() })
}

// inCgroup returns a process in a cgroup, on a machine where process 77 is in the cgroup first.
func inCgroup(sockets []string, cgroup, first string) *Process {
	p := &Process{placement: func() (placement, error) { return placementOf("0::" + cgroup + "\n") }}
	p.container = sync.OnceValues(func() (*container, error) {
		at, _ := p.placement()
		return (&Attestor{ContainerSockets: sockets}).findContainer(at, func(pid int) (placement, error) {
			if pid != 77 || first == "" {
				return placement{}, os.ErrNotExist
			}
			return placementOf("0::" + first + "\n")
		})
	})
	return p
}

func TestContainerSelectors(t *testing.T) {
	dir := socketDir(t)
	sockets := []string{dir + "/missing", dir + "/empty", dir + "/engine"}
	serveEngine(t, sockets[1], 0, http.NotFound)
	serveEngine(t, sockets[2], 0, runsWeb)
	p := inCgroup(sockets, rootCgroup+"/container", rootCgroup)
	expect(t, p, "yes", "container-name:web", "container-image:nginx", "container-image:docker.io/library/nginx:latest",
		"container-label:app=a=b,container-label:empty=", "container-digest:sha256:"+imageID,
		"container-digest:"+manifestID, "container-owner:root,container-name:web")
	expect(t, p, "no", "container-name:we", "container-image:nginx:1", "container-image:evil.example/nginx",
		"container-label:app=a", "container-label:other=", "container-digest:"+webID, "container-owner:1234",
		"container-owner:no-such-user", "container-name:web,container-image:redis")

	for _, cgroup := range []string{
		"/system.slice/web.service",
		"/machine.slice/libpod-conmon-" + webID + ".scope",
		"/system.slice/ci.service/docker-" + webID + ".scope",     // named by a service with a delegated cgroup
		"/system.slice/docker-" + imageID + ".scope" + rootCgroup, // named by another container
		ofUser(1234),
	} {
		expect(t, inCgroup(sockets, cgroup, rootCgroup), "no", "container-name:web")
	}
	byName := "/docker/" + otherID
	expect(t, inCgroup(sockets, byName, byName), "no", "container-name:web")
	expect(t, inCgroup(sockets, rootCgroup, "/user.slice"), "no", "container-name:web") // its PID was reused
	expect(t, inCgroup(sockets, rootCgroup, ""), ReasonContainerUnknown, "container-name:web")
	expect(t, inCgroup(sockets, "/.."+rootCgroup, rootCgroup), ReasonContainerUnknown, "container-name:web")
}

func TestRootlessEngineSpeaksOnlyForItsUser(t *testing.T) {
	dir := socketDir(t)
	sockets := []string{filepath.Join(dir, "{uid}")}
	serveEngine(t, dir+"/1234", 1234, runsWeb)
	const own, others = "container-owner:1234,container-name:web", "container-owner:5678,container-name:web"
	p := inCgroup(sockets, ofUser(1234), ofUser(1234))
	expect(t, p, "yes", own)
	expect(t, p, "no", "container-name:web", "container-owner:0,container-name:web", others)

	// Another user copies the name of the cgroup, with or without its parents.
	expect(t, inCgroup(sockets, ofUser(5678), ofUser(1234)), "no", own)
	nested := "/user.slice/user-5678.slice/user@5678.service" + ofUser(1234)
	expect(t, inCgroup(sockets, nested, ofUser(1234)), "no", own)
	delegated := "/system.slice/ci.service" + ofUser(1234)
	expect(t, inCgroup(sockets, delegated, delegated), "no", own)

	// A socket counts only for the user that serves it.
	must(os.Symlink(dir+"/1234", dir+"/5678"))
	expect(t, inCgroup(sockets, ofUser(5678), ofUser(5678)), ReasonEngineUnavailable, others)
	expect(t, inCgroup([]string{dir + "/1234"}, rootCgroup, rootCgroup), ReasonEngineUnavailable, "container-name:web")
}

func TestFailingEngineRefusesOnlyContainers(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	for name, handler := range map[string]http.HandlerFunc{
		"error":   func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) },
		"garbage": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") },
		"huge": func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, strings.Repeat(" ", maxEngineAnswer))
			runsWeb(w, r)
		},
		"stalled": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"absent":  nil,
	} {
		sockets := []string{filepath.Join(dir, name)}
		if handler != nil {
			serveEngine(t, sockets[0], 0, handler)
		}
		expect(t, inCgroup(sockets, rootCgroup, rootCgroup), ReasonEngineUnavailable, "container-name:web")
		expect(t, inCgroup(sockets, "/system.slice/web.service", rootCgroup), "no", "container-name:web")
	}
}

func TestContainerCgroups(t *testing.T) {
	for _, cgroups := range []string{
		"0::/docker/ID\n", "0::/libpod_parent/libpod-ID\n", "0::/machine.slice/libpod-ID.scope/container\n",
		"0::/system.slice/web.service/libpod-payload-ID\n",
		"1:name=systemd:/docker/ID\n0::/system.slice/docker.service\n",
	} {
		if at, err := placementOf(strings.Replace(cgroups, "ID", webID, 1)); at.id != webID || at.owner != "0" {
			t.Errorf("%q: got %+v, %v", cgroups, at, err)
		}
	}
}
