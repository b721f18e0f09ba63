package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/test/bench/internal/inventory"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const waitTimeout = time.Minute

// installation is a running server of one size, with its agents and its console.
type installation struct {
	dir, binary string
	server      *parts.Process
	ui          *process.Process
	browser     *http.Client
	console     string // its URL

	size          int
	serial        string   // of an SVID
	registrations []string // an ID for each round
}

// start starts a server, and connects its agents. All of them end with ctx, or with stop.
func start(ctx context.Context, dir, binary string, n int) (_ *installation, stop func()) {
	parts.Check(os.Mkdir(dir, 0o700))
	tokens := parts.Must(parts.NewTokens(filepath.Join(dir, "jwks.json")))
	writeInputs(dir, n)
	config := filepath.Join(dir, "server.yaml")
	parts.Must(inventory.Fleet{Machines: n, GroupRegistrations: 1}.Seed(ctx, binary, config))
	s := &installation{dir: dir, binary: binary, size: n}
	s.server = parts.Must(parts.Start(ctx, dir, binary, "server", "-c", config))
	addresses := parts.Must(s.server.Addresses(ctx, filepath.Join(dir, "server.addr")))
	parts.Check(s.server.WaitFor(ctx, "readiness", func() bool {
		return parts.Get(ctx, "http://"+addresses["metrics"]+"/readyz") == nil
	}))
	conn := parts.Must(client.Dial(ctx, filepath.Join(dir, "admin.sock")))
	defer conn.Close()
	s.registrations = addRecords(ctx, conn, n)
	disconnect := connectAgents(ctx, dir, addresses["listen"], tokens, n)
	found, _, err := s.run(ctx, "log search spiffe://cluster.local/ns/bench-1/sa/app-1 -o json")
	parts.Check(err)
	s.serial = regexp.MustCompile(`"serial": *"(\w+)"`).FindStringSubmatch(found)[1]
	return s, func() {
		disconnect()
		s.server.Stop()
	}
}

// startRotation starts a root rotation that waits for all agents.
func (s *installation) startRotation(ctx context.Context) {
	_, _, err := s.run(ctx, "rotate start --root")
	parts.Check(err)
	parts.Check(s.server.WaitFor(ctx, "the rotation to wait for the agents", func() bool {
		out, _, _ := s.run(ctx, "rotate status")
		return strings.Contains(out, "/app-")
	}))
}

// startConsole starts the console, and logs in.
func (s *installation) startConsole() (stop func()) {
	s.ui = parts.Must(process.Launch(process.Config{
		Name: "ui", Path: s.binary, Log: filepath.Join(s.dir, "ui.log"),
		Args: []string{"ui", "--no-browser", "-c", filepath.Join(s.dir, "server.yaml")},
	}))
	var address string
	parts.Check(s.ui.Await(waitTimeout, "the console's address", func() error {
		address = regexp.MustCompile(`http://\S+token=\S+`).FindString(s.ui.Log())
		if address == "" {
			return errors.New("not printed yet")
		}
		return nil
	}))
	s.browser = &http.Client{
		Jar:           parts.Must(cookiejar.New(nil)),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	login := parts.Must(s.browser.Get(address))
	login.Body.Close()
	s.console = parts.Must(login.Location()).String()
	return func() { s.ui.Kill() }
}

// settle waits up to a second until the server has finished the work that earlier commands have caused. It returns the
// server's CPU time.
func (s *installation) settle() time.Duration {
	used := cpuTime(s.server.PID())
	for range 50 {
		before := used
		time.Sleep(20 * time.Millisecond)
		used = cpuTime(s.server.PID())
		if used-before < time.Millisecond {
			break
		}
	}
	return used
}

// run runs a command line, and returns its output and its CPU time.
func (s *installation) run(ctx context.Context, line string) (string, time.Duration, error) {
	cmd := exec.CommandContext(ctx, s.binary, strings.Fields(line)...)
	cmd.Dir = s.dir
	if readsFiles := strings.HasPrefix(line, "policy") && strings.Contains(line, ".yaml"); !readsFiles {
		cmd.Env = append(os.Environ(), "CHANCERY_CONFIG=server.yaml")
	}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		return "", 0, err
	}
	if err != nil {
		err = fmt.Errorf("chancery %s: %w: %.1000s", line, err, out)
	}
	return string(out), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}

// get fetches a page, and returns it with the console's CPU time.
func (s *installation) get(_ context.Context, path string) (string, time.Duration, error) {
	before := cpuTime(s.ui.PID())
	body, err := process.HTTPGet(s.browser, s.console+path)
	used := cpuTime(s.ui.PID()) - before
	page := strings.ReplaceAll(string(body), "<wbr>", "")
	onlyMachines := strings.Contains(page, "connected to no replica") && !strings.Contains(page, "more reason")
	if strings.Contains(page, "Incomplete.") && !onlyMachines { // no machine has an agent
		return "", used, errors.New("the page is incomplete")
	}
	return thousands.ReplaceAllString(page, "$1$2"), used, err
}

// thousands matches the separator in a page's numbers.
var thousands = regexp.MustCompile(`(\d),(\d{3})`)

// cpuTime is like parts.CPUTime, but exact to a nanosecond. It omits threads that have ended, which Go seldom has.
func cpuTime(pid int) (sum time.Duration) {
	for _, file := range parts.Must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))) {
		var used time.Duration
		text, _ := os.ReadFile(file)
		_, _ = fmt.Sscan(string(text), &used)
		sum += used
	}
	return sum
}
