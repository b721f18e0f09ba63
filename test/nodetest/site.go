//go:build !noclientset

// Package nodetest runs node agents in the test's process, against a real API server and a real server. Only the step
// from a process to its pod is replaced; test/cluster covers that.
package nodetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Site is an API server, and a directory for a server and an agent. The test writes server.yaml and token there.
type Site struct {
	*testing.T // the test, or its current step
	installation.Installation
	API        *apiserver.Server
	Server     *process.Process
	Extensions []agent.Extension // of the agents

	Listen, Metrics string // the server's addresses

	Caller    atomic.Value // the pod UID of the next connection
	Processes sync.Map     // the pod UIDs of other processes than the test, by PID

	test *testing.T // owns the server and the agents, which outlive a step
}

// New starts an API server, and builds the binary.
func New(t *testing.T) *Site {
	return &Site{
		T: t, test: t, API: apiserver.Start(t, ""), Installation: installation.New(t),
		Listen: process.FreeAddr(t), Metrics: process.FreeAddr(t),
	}
}

// Sibling returns another site with the same API server and binary.
func (s *Site) Sibling() *Site {
	return &Site{
		T: s.test, test: s.test, API: s.API, Extensions: s.Extensions,
		Installation: installation.Installation{Dir: installation.TempDir(s.test, "sibling"), Binary: s.Binary},
		Listen:       process.FreeAddr(s.test), Metrics: process.FreeAddr(s.test),
	}
}

// Step runs a subtest. The steps of a test build on each other, so a failed one ends the test.
func (s *Site) Step(name string, run func()) {
	passed := s.test.Run(name, func(t *testing.T) {
		defer func() { s.T = s.test }()
		s.T = t
		run()
	})
	if !passed {
		s.test.FailNow()
	}
}

// Write creates a file in the site's directory.
func (s *Site) Write(name, text string) { s.Installation.Write(s.T, name, text) }

// Pod creates a pod in the namespace default.
func (s *Site) Pod(name, account, node string) *corev1.Pod {
	return pkitest.Must(s.API.CreatePod(s.Context(), apiserver.NewPod(name, account, node)))
}

// Admin runs a command that must succeed, and returns its output.
func (s *Site) Admin(args ...string) string {
	s.Helper()
	return s.Installation.Admin(s.T, args...).Must()
}

// Printed returns what a command prints, whatever its exit code.
func (s *Site) Printed(command string) string {
	out, _ := s.Installation.Admin(s.T, strings.Fields(command)...).CombinedOutput()
	return out
}

// Says waits until a command's output has all the parts.
func (s *Site) Says(command string, parts ...string) {
	s.Helper()
	process.Eventually(s, process.Timeout, command+" says "+strings.Join(parts, " and "), func() error {
		out := s.Printed(command)
		if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) }) {
			return errors.New(out)
		}
		return nil
	})
}

// StartServer starts the server, and waits until it is ready.
func (s *Site) StartServer() {
	s.Server = s.Start(s.test, "server", "server.yaml")
	s.Server.WaitReady(s.T, s.Metrics)
}

// StartAgent starts an agent on the socket s/a.sock. mode has further keys of its config, in YAML's flow style.
func (s *Site) StartAgent(mode string) (stop func()) {
	s.Write("agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, trustDomain: cluster.local,
  tokenFile: token, socket: s/a.sock, metrics: "127.0.0.1:0", files: [files], cache: {keyFile: cache.key}, %s}`,
		s.Listen, mode))
	settings := pkitest.Must(agent.Load(s.Dir+"/agent.yaml", s.Extensions))
	settings.PodUID = func(p socket.Peer) (string, error) {
		if uid, known := s.Processes.Load(int(p.PID)); known {
			return uid.(string), nil
		}
		return s.Caller.Load().(string), nil
	}
	ctx, cancel := context.WithCancel(s.test.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := agent.Serve(ctx, settings, slog.New(slog.NewTextHandler(s.test.Output(), nil))); err != nil {
			s.test.Error(err)
		}
	})
	s.test.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

// Fetch requests an SVID as a pod.
func (s *Site) Fetch(p *corev1.Pod) (*x509svid.SVID, error) {
	s.Caller.Store(string(p.UID))
	ctx, cancel := context.WithTimeout(s.Context(), 30*time.Second)
	defer cancel()
	return workloadapi.FetchX509SVID(ctx, workloadapi.WithAddr("unix://"+s.Dir+"/s/a.sock"))
}

// SVID waits until a pod gets the SVID of its service account.
func (s *Site) SVID(p *corev1.Pod) (svid *x509svid.SVID) {
	s.Helper()
	process.Eventually(s, process.Timeout, p.Name+" has an SVID", func() (err error) {
		svid, err = s.Fetch(p)
		return err
	})
	if svid.ID.String() != IDOf(p).String() {
		s.Fatalf("pod %s got %s", p.Name, svid.ID)
	}
	return svid
}

// IDOf returns the SPIFFE ID of a pod's service account.
func IDOf(p *corev1.Pod) trust.ID {
	return pkitest.Must(trust.ParseID("spiffe://cluster.local/ns/default/sa/" + p.Spec.ServiceAccountName))
}
