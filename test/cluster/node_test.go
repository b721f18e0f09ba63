package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/test/process"
)

// timeout bounds each wait. It is generous, because it only matters when a test fails.
const timeout = 4 * time.Minute

var nodeEnv = []string{
	"HOME=/root", "KUBECONFIG=/etc/kubernetes/super-admin.conf", "IMAGE=images.test/chancery:1",
	"PATH=/opt/kubernetes/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
}

// node is a node of a running cluster, as seen by one test.
type node struct {
	*testing.T
	*cluster
	*host
}

// on returns the node with this number. Node 1 has the control plane, and is the one that tests start with.
func (n *node) on(number int) *node { return &node{n.T, n.cluster, n.hosts[number-1]} }

// run runs a subtest on the same cluster.
func (n *node) run(name string, test func(*node)) {
	n.Run(name, func(t *testing.T) {
		sub := &node{t, n.cluster, n.host}
		t.Cleanup(sub.reportFailure)
		sub.step(name)
		test(sub)
	})
}

func (n *node) check(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

func (n *node) step(name string) {
	n.Helper()
	n.stepStarted = time.Now()
	n.Logf("%3.0f s: %s", time.Since(n.started).Seconds(), name)
}

// try runs a script on the node, in the repository. The function admin runs a command as a user with the admin role.
func (n *node) try(script string) (string, error) {
	const prelude = `cd /src
		admin() { KUBECONFIG=/root/alice.conf kubectl chancery "$@"; }
		`
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "-t", strconv.Itoa(n.pid), "-n", "-m", "-p", "-u", "-i",
		"bash", "-euo", "pipefail", "-c", prelude+script)
	cmd.Env = nodeEnv
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (n *node) sh(script string) string {
	n.Helper()
	out, err := n.try(script)
	n.check(err)
	return out
}

// paste runs a block of the manual as in a reader's shell, which has none of the options that stop a script.
func (n *node) paste(block string) string {
	n.Helper()
	return n.sh("set +eu +o pipefail\n" + block)
}

// fails runs a script that must fail with this message.
func (n *node) fails(script, message string) {
	n.Helper()
	if out, err := n.try(script); err == nil || !strings.Contains(out, message) {
		n.Fatalf("%s: want a failure with %q, got:\n%s", script, message, out)
	}
}

// await repeats a script until its output contains the text.
func (n *node) await(script, text string) {
	n.Helper()
	process.Eventually(n, timeout, fmt.Sprintf("%s prints %q", script, text), func() error {
		if out, _ := n.try(script); !strings.Contains(out, text) {
			time.Sleep(500 * time.Millisecond) // kubectl is expensive
			return errors.New(out)
		}
		return nil
	})
}

// documented returns the first shell block under a heading of a page.
func (n *node) documented(page, heading string) string {
	n.Helper()
	return n.documentedWith(page, heading, "")
}

// documentedWith returns the first shell block after a heading that contains a command.
func (n *node) documentedWith(page, heading, command string) string {
	n.Helper()
	text, err := os.ReadFile(filepath.Join(n.source, page))
	n.check(err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	for _, rest := range strings.Split(section, "```sh\n")[1:] {
		if block, _, found := strings.Cut(rest, "\n```"); found && strings.Contains(block, command) {
			return block
		}
	}
	n.Fatalf("%s has no shell block with %q under %q", page, command, heading)
	return ""
}

// dial connects to an IP address inside the node's network namespace.
func (n *node) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = n.inside(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// inside runs f in the node's network namespace.
func (n *node) inside(f func() error) error {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", n.pid))
	if err != nil {
		return err
	}
	defer ns.Close()
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err == nil {
			err = f()
		}
	})
	wg.Wait()
	return err
}
