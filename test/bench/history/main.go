// Command history measures a revocation, and the first SVID after a restart, on a server whose issuance log has many
// expired certificates. The first size, which is an empty log by default, is the baseline. It reports medians.
//
// The certificates are made up, and spread over the six days before yesterday. It fails if a figure is over a second
// and over twice the baseline.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/issuelogtest"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

const rounds = 5

// config is a server's, with the key for its issuance log to be filled in. The ports are on a loopback address of their
// own, because the agent must find the server again after a restart.
const config = `{trustDomain: example.org, listen: "127.0.98.1:18443", metrics: "127.0.98.1:0", addrFile: server.addr,
  serverNames: [127.0.98.1], state: {sqlite: state.db}, auditLog: audit.jsonl, %s}`

func main() {
	sizes := flag.String("certificates", "0,1000000,10000000", "sizes of the log")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir := parts.Must(os.MkdirTemp("", "chancery-bench-history-"))
	defer os.RemoveAll(dir)
	binary := parts.Must(parts.Binary(ctx, dir))
	var baseline []time.Duration
	for size := range strings.SplitSeq(*sizes, ",") {
		s := &site{ctx: ctx, binary: binary, dir: filepath.Join(dir, size)}
		got := s.measure(parts.Must(strconv.Atoi(size)))
		fmt.Printf("certificates=%s revoke-identity=%s revoke-serial=%s first-svid=%s\n", size, got[0], got[1], got[2])
		if baseline == nil {
			baseline = got
		}
		for i := range got {
			if got[i] > max(time.Second, 2*baseline[i]) {
				parts.Check(errors.New("the history slows the server down"))
			}
		}
	}
}

// site is a server and a machine's agent.
type site struct {
	ctx         context.Context
	binary, dir string
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) try(args ...string) (string, error) {
	cmd := exec.CommandContext(s.ctx, s.binary, args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "CHANCERY_CONFIG="+s.path("server.yaml"),
		"SPIFFE_ENDPOINT_SOCKET=unix://"+s.path("agent.sock"))
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w: %s", args[0], err, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *site) run(args ...string) string { return parts.Must(s.try(args...)) }

// await polls a condition for as long as a process runs.
func (s *site) await(p *parts.Process, holds func() bool) {
	for !holds() {
		parts.Check(errors.Join(p.Ended(), s.ctx.Err()))
		time.Sleep(10 * time.Millisecond)
	}
}

// startServer returns once the server is ready.
func (s *site) startServer() *parts.Process {
	os.Remove(s.path("server.addr"))
	p := parts.Must(parts.Start(s.ctx, s.dir, s.binary, "server", "-c", s.path("server.yaml")))
	s.await(p, func() bool { return exists(s.path("server.addr")) })
	return p
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// measure returns the medians of a revocation by identity, of one by serial, and of the first SVID after a restart.
func (s *site) measure(certificates int) []time.Duration {
	parts.Check(os.Mkdir(s.dir, 0o700))
	defer os.RemoveAll(s.dir)
	for _, key := range []string{"issuanceLog: ''", "issuanceLog: log"} { // the second call creates an empty log
		parts.Check(os.WriteFile(s.path("server.yaml"), fmt.Appendf(nil, config, key), 0o600))
		s.try("authority", "init")
	}
	bundles := s.fill(certificates)
	began := time.Now()
	server := s.startServer()
	defer func() { server.Stop() }()
	if bundles > 0 { // the filled log is compressed and has no index
		s.await(server, func() bool { return exists(s.path("log/expiries")) })
		fmt.Printf("certificates=%d indexed-once=%s\n", certificates, time.Since(began).Round(time.Millisecond))
	}
	s.run("join", s.run("join-token", "create", "--name", "vm"), "--state-dir", "vm")
	parts.Check(os.WriteFile(s.path("agent.yaml"), fmt.Appendf(nil,
		`{machine: {stateDir: %q}, socket: %q, metrics: "127.0.98.1:0"}`, s.path("vm"), s.path("agent.sock")), 0o600))

	var times [3][]time.Duration
	timed := func(i int, do func()) {
		began := time.Now()
		do()
		times[i] = append(times[i], time.Since(began).Round(time.Millisecond))
	}
	for round := range rounds {
		id := fmt.Sprint("/revoked-", round)
		s.run("svid", "mint", id, "--write", "by-identity")
		timed(0, func() { s.revoke("spiffe://example.org" + id) })
		s.run("svid", "mint", "/other", "--write", "by-serial")
		leaf := parts.Must(trust.ParseCertificates(parts.Must(os.ReadFile(s.path("by-serial/svid.pem")))))[0]
		timed(1, func() { s.revoke(fmt.Sprintf("%x", leaf.SerialNumber.Bytes())) })

		id = fmt.Sprint("/new-", round) // the agent's cache cannot have its SVID
		s.run("registration", "create", "--machine", "vm", "--id", id, "--selector", fmt.Sprint("uid:", os.Getuid()))
		server.Stop()
		var agent *parts.Process
		timed(2, func() {
			server = s.startServer()
			agent = parts.Must(parts.Start(s.ctx, s.dir, s.binary, "agent", "-c", s.path("agent.yaml")))
			s.await(agent, func() bool {
				out, _ := s.try("svid", "fetch", "-o", "json")
				return strings.Contains(out, id)
			})
		})
		agent.Stop()
	}
	var medians []time.Duration
	for _, all := range times {
		slices.Sort(all)
		medians = append(medians, all[rounds/2])
	}
	return medians
}

func (s *site) revoke(what string) {
	if out := s.run("revoke", what); !strings.Contains(out, "affects 1 certificate") {
		parts.Check(errors.New(out))
	}
}

// fill writes the history, and returns the number of its bundles.
func (s *site) fill(certificates int) int64 {
	l := parts.Must(issuelog.Open(issuelog.Config{Dir: s.path("log"), Logger: slog.Default()}))
	const step, period = 5000, 6 * 24 * time.Hour
	start := time.Now().Add(-period - 24*time.Hour)
	records := issuelogtest.Pairs(0, step)
	for i := 0; i < certificates; i += step {
		at := start.Add(period / time.Duration(certificates) * time.Duration(i))
		for j := range records {
			records[j].Time = at
			records[j].Serial = issuelogtest.Serial(i + j/2)
			if records[j].NotAfter != nil {
				records[j].NotAfter = new(at.Add(time.Hour))
			}
		}
		parts.Check(errors.Join(s.ctx.Err(), l.Write(records), l.Sequence()))
		parts.Check(l.Maintain(s.ctx, issuelog.Retention{}, time.Now()))
	}
	defer l.Close()
	return l.Size() / issuelog.TileWidth
}
