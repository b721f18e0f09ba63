package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// programSite is a server, and a machine whose programs get their SVIDs in files.
type programSite struct {
	*machineAgent
	t           *testing.T
	writerFlags []string // for every program
}

func startProgramSite(t *testing.T, cfg serverYAML) *programSite {
	s := &programSite{machineAgent: joinMachineAgent(t, startMachineServer(t, cfg), "vm"), t: t}
	s.startClient("client")
	return s
}

// enroll registers an identity, and returns the directory for its program.
func (s *programSite) enroll(name string) (dir string) {
	dir = filepath.Join(s.dir, name)
	file := filepath.Join(s.t.TempDir(), "registration.yaml")
	check(s.t, os.Mkdir(dir, 0o755))
	writeFile(s.t, file, fmt.Sprintf("- {spiffeId: /%s, machine: vm, selectors: [uid:%d], commonName: %[1]s, "+
		"dnsNames: [program.example.org]}", name, os.Getuid()), 0o600)
	s.admin(s.t, "registration", "apply", "-f", file)
	s.awaitPage(s.t, "/registrations", "/"+name+", ")
	return dir
}

// watch starts the process that writes an identity's SVID files, and waits until they exist.
func (s *programSite) watch(name string, flags ...string) *Process {
	dir := filepath.Join(s.dir, name)
	writer := StartChancery(s.t, name+"-writer", dir, append([]string{
		"svid", "watch", "--socket", s.socket, "--id", "/" + name, "--write", "tls",
	}, flags...)...)
	writer.WaitFor(s.t, waitTimeout, "writes files", func() error {
		_, err := os.Stat(filepath.Join(dir, "tls", "bundle.pem"))
		return err
	})
	return writer
}

// startClient starts the writer of a client, which reads its files for each connection.
func (s *programSite) startClient(name string) {
	s.enroll(name)
	s.watch(name, "--format", "combined")
}

type clientFiles struct {
	combined, roots []byte
	pair            tls.Certificate
	sessions        tls.ClientSessionCache // nil if it resumes none
}

// files returns a client's current SVID and roots files.
func (s *programSite) files(name string) *clientFiles {
	read := func(file string) (data []byte) {
		err := process.Poll(time.Second, func() (_ bool, err error) { // an update may remove a symlink's old target
			data, err = os.ReadFile(filepath.Join(s.dir, name, "tls", file))
			return false, err
		})
		if err != nil {
			s.t.Error(err)
		}
		return data
	}
	f := &clientFiles{combined: read("svid_combined.pem"), roots: read("bundle.pem")}
	f.pair, _ = tls.X509KeyPair(f.combined, f.combined) // without it, every request fails
	return f
}

func (f *clientFiles) config() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(f.roots)
	return &tls.Config{
		RootCAs: roots, ServerName: "program.example.org", ClientSessionCache: f.sessions,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &f.pair, nil },
	}
}

// isUnder fails unless the client's SVID verifies against a root.
func (f *clientFiles) isUnder(root *x509.Certificate) error {
	return pkitest.Must(x509.ParseCertificate(f.pair.Certificate[1])).CheckSignatureFrom(root)
}

// programStatus is the output of `rotate status`, as far as these tests read it.
type programStatus struct {
	Rotation *struct {
		Phase, PausedBy, PausedBecause string
	}
	Past      []struct{ Outcome string }
	Consumers struct{ Proven, Acknowledged, Delivered int }
	Lagging   struct {
		Consumers []struct{ Process, Why string }
	}
}

// awaitStatus waits for a condition on the status. It asks seldom, because each time starts a process.
func (s *programSite) awaitStatus(what string, holds func(*programStatus) error) {
	s.t.Helper()
	tick := time.Tick(250 * time.Millisecond)
	Eventually(s.t, waitTimeout, what, func() error {
		<-tick
		status := new(programStatus)
		text := s.admin(s.t, "rotate", "status", "-o", "json")
		check(s.t, json.Unmarshal([]byte(text), status))
		if err := holds(status); err != nil {
			return fmt.Errorf("%w\n%s", err, text)
		}
		return nil
	})
}

// awaitEnd waits until no rotation is in progress and the last one has the given outcome.
func (s *programSite) awaitEnd(outcome string) {
	s.t.Helper()
	s.awaitStatus("the rotation has ended", func(status *programStatus) error {
		if status.Rotation != nil {
			return errors.New("it is in progress")
		}
		for _, past := range status.Past {
			if past.Outcome != outcome {
				s.t.Fatalf("the outcome is %q, want %q", past.Outcome, outcome)
			}
		}
		return nil
	})
}

// program is a running program with its writer.
type program struct {
	setup
	t               *testing.T
	site            *programSite
	id, dir         string
	port, otherPort string
	mistaken        bool
	probed          bool
	writer          *Process
	db              *pgtest.Cluster // instead of process

	mu           sync.Mutex // is held during a request or a restart, and guards what follows
	process      *Process
	command      ProcessConfig
	ok, restarts int
	lost         []error
}

// startProgram starts a writer and then its program, and waits until that answers.
func (s *programSite) startProgram(how setup, mistaken, probed bool) *program {
	port := func() string { return strconv.Itoa(pkitest.Must(freePort())) }
	p := &program{
		setup: how, t: s.t, site: s, id: how.name, port: port(), otherPort: port(), mistaken: mistaken, probed: probed,
	}
	if mistaken {
		p.id += "-mistaken"
	}
	p.dir = s.enroll(p.id)
	if p.prepare != nil {
		p.prepare(p)
	}
	s.t.Cleanup(p.stop)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watch()
	p.start(p)
	check(s.t, p.awaitAnswer())
	return p
}

func (p *program) file(name string) string { return filepath.Join(p.dir, name) }
func (p *program) address() string         { return "127.0.0.1:" + p.port }
func (p *program) spiffeID() string        { return idOfProgram(p.id) }

func (p *program) watch() {
	flags := slices.Concat(p.site.writerFlags, p.flags(p))
	if p.probed {
		flags = append([]string{"--probe", p.scheme + p.port}, flags...)
	}
	p.writer = p.site.watch(p.id, flags...)
}

func (p *program) launch(path string, args ...string) {
	p.command = ProcessConfig{Name: p.id, Path: path, Args: args, Dir: p.dir, Log: p.file("log")}
	p.process = pkitest.Must(process.Launch(p.command))
}

func (p *program) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.process == nil {
		return
	}
	p.process.Kill()
	if p.t.Failed() {
		p.t.Logf("end of %s's log:\n%s", p.id, p.process.LogTail(15))
	}
}

// call makes a request on a new connection.
func (p *program) call(files *clientFiles) error {
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	return p.request(ctx, p, files)
}

func (p *program) awaitAnswer() error {
	call := func() error { return p.call(p.site.files("client")) }
	if p.process == nil {
		return process.Poll(waitTimeout, func() (bool, error) { return false, call() })
	}
	return p.process.Await(waitTimeout, "answers", call)
}

// restart restarts the program as a service manager would. No request is made until the program answers again.
func (p *program) restart() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.process.Kill()
	p.restarts++
	p.launch(p.command.Path, p.command.Args...)
	return p.awaitAnswer()
}

// correct does what an operator would after reading the status: it repairs the set-up, and has the program load it.
func (p *program) correct() {
	check(p.t, p.writer.Stop(p.t, waitTimeout))
	p.mistaken = false
	p.mu.Lock()
	if p.reload == nil {
		p.process.Kill()
		p.restarts++
		p.start(p)
		check(p.t, p.awaitAnswer())
	}
	p.mu.Unlock()
	if p.reload != nil {
		p.reload(p)
	}
	p.watch()
}

// keepCalling makes requests until the returned function is called.
func (p *program) keepCalling() (stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-tick {
			p.mu.Lock()
			if err := p.call(p.site.files("client")); err != nil {
				p.lost = append(p.lost, fmt.Errorf("%s: %w", time.Now().Format(time.StampMilli), err))
			} else {
				p.ok++
			}
			p.mu.Unlock()
		}
	})
	stop = func() { cancel(); wg.Wait() }
	p.t.Cleanup(stop)
	return stop
}
