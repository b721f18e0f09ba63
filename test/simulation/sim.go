package simulation

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Main runs one command line of chancery, and returns its exit code.
type Main func(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int

// Job is one run. It plays Script, or else Operations random steps that Seed chooses.
type Job struct {
	Script     string
	Seed       uint64
	Operations int
	Ordinary   bool   // choose only what a normal year brings; see ordinary.go
	Expected   string // the known fault that the script shows, which is then not tolerated
	Logs       bool   // add the programs' logs to the trace
}

// Result is the outcome of a Job.
type Result struct {
	Timings    []Timing  // of the steps as-planned
	Script     string    // that repeats the run
	Failures   []Failure // the first of each kind
	Trace      string    // the steps, their commands, and what the checks saw
	Operations int       // that were carried out, without waits and chores
	Skipped    int       // operations that were not, because a precondition was unmet or a command refused
	Overlaps   []Pair
	Commands   []string // that ran, such as "rotate start"
}

// Failure is a check that did not hold.
type Failure struct {
	Kind   string // the check and the reason, such as "accepted: unknown root"
	Detail string
}

// sim is one run. Only the test's goroutine, or an action that it awaits, changes it.
type sim struct {
	*world.World
	main     Main
	layout   Layout
	result   Result
	trace    strings.Builder
	echo     io.Writer // also gets the trace; may be nil
	expected string    // as in Job

	admin         *world.Host // runs remote commands
	sites         []*site
	servers       sync.Map              // the latest *server.Server of each *world.Replica
	minted        [][]*x509.Certificate // the chains from `svid mint`
	leaks         []*leak
	handovers     handovers
	workloads     []*workload
	external      []*pkitest.CA // the roots that no server has generated, oldest first
	siblingsAgree bool          // on their root, as far as the operator has seen
	strict        bool          // during a theft and its recovery, when fewer exceptions apply
	replacing     *site         // runs a command that taints its keys
	sharing       sharing       // of JWT keys
	voidKeys      []string      // JWT keys whose tokens may be rejected, because a compromise has tainted them or will
	faults        []*fault
	impaired      map[any]time.Time // until when a *world.Host or a *site may not work
	windows       []window
	withdrawals   []*withdrawal
	dormant       []withdrawal // of SVIDs under earlier roots, which matter again after an undo

	crossSigner    map[string]string // by the ID of each root whose cross-certificate an SVID has carried
	crossChosen    []string          // the IDs of the roots whose cross-certificates the operator has resumed
	standing       map[violation]*standing
	distrusted     map[distrust]*standing
	blockedSecrets bool      // the identity of a Secret has been revoked
	revokedBroadly time.Time // by when the last revocation was stored that may select a Secret's earlier certificates
	imported       time.Time // when a backup was last restored
	outdated       bool      // the answer to the last query said that it may be
	overlaps       overlaps
	turn           int // selects the replica that commands try first
	names          int // of generated names
	tick           *time.Ticker
}

// start is when every run begins. A restore on a new machine takes its version from the clock, which must be plausible.
var start = time.Date(2027, 1, 4, 0, 0, 0, 0, time.UTC)

// play runs a job in a new world. It calls save with the result so far before each step, and at the end.
func play(t *testing.T, main Main, job Job, save func(Result)) {
	var script Script
	more := newExtras(job.Seed)
	sources := newRenewals(job.Seed)
	keys := newKeySteps(job.Seed)
	shared := newSharingSteps(job.Seed)
	revocations := newRevocationSteps(job.Seed)
	secrets := secretSteps{rand.New(rand.NewPCG(job.Seed, 59))}
	pods := podSteps{rand.New(rand.NewPCG(job.Seed, 61))}
	if job.Script != "" {
		var err error
		if script, err = ParseScript(job.Script); err != nil {
			t.Fatal(err)
		}
	} else {
		script.Layout = layoutOf(job)
		script.Layout.Programs = more.programs
		script.Layout.Undeclared = revocations.undeclared
	}
	world.Run(t, func(w *world.World) {
		w.AgentExtensions = extensions.Agent()
		time.Sleep(time.Until(start))
		w.Began = start
		s := &sim{
			World: w, main: main, layout: script.Layout, expected: job.Expected, impaired: map[any]time.Time{},
			standing: map[violation]*standing{},
		}
		report := func() {
			s.result.Script = script.String()
			s.result.Trace = s.trace.String()
			s.result.Overlaps = s.overlaps.pairs
			save(s.result)
		}
		defer report()
		if job.Logs {
			s.echo = t.Output()
		}
		w.EchoLog(func(line string) {
			s.handovers.read(line)
			if s.echo != nil {
				io.WriteString(s.echo, line)
			}
		})
		w.Serve = s.serve
		s.build()
		for _, step := range script.Steps {
			report()
			s.take(step)
		}
		daily := dailySteps{rand.New(rand.NewPCG(job.Seed, 17))}
		c := newChooser(job.Seed)
		streams := []func(*sim) []Step{c.next, more.next, sources.next, keys.next, shared.next, daily.next}
		if job.Ordinary {
			c.ordinary = true
			streams = []func(*sim) []Step{c.next, onlyOrdinary(more.next), onlyOrdinary(daily.next)}
		}
		takeAll := func(steps []Step) {
			for _, step := range steps {
				script.Steps = append(script.Steps, step)
				report()
				s.take(step)
			}
		}
		if job.Operations > 0 {
			takeAll(revocations.first(s))
		}
		// Without a server, nearly every step is skipped. The run must still end, so that settle reports that.
		for s.result.Operations < job.Operations && s.result.Skipped < 3*job.Operations && !s.failed() {
			for _, next := range append(streams, revocations.next, secrets.next, pods.next) {
				takeAll(next(s))
			}
		}
		s.settle()
		if s.failed() {
			s.describe()
		}
	})
}

// layoutOf returns the parts of a random run's world that follow from its seed alone.
func layoutOf(job Job) Layout {
	l := chooseLayout(rand.New(rand.NewPCG(job.Seed, 0)))
	if job.Ordinary {
		l = ordinaryLayout(rand.New(rand.NewPCG(job.Seed, 0)))
	}
	l.Keys = chooseKeys(job.Seed)
	l.Secrets = hasSecrets(job.Seed)
	l.Restarts = hasRestarts(job.Seed)
	return l
}

// serve is `chancery server`, without its settings for the whole process.
func (s *sim) serve(ctx context.Context, r *world.Replica, listening func()) error {
	settings, err := server.Load(r.ConfigFile(), extensions.Server())
	if err != nil {
		return err
	}
	running, err := server.Open(ctx, settings, r.Logger)
	if err != nil {
		return err
	}
	defer running.Close()
	if _, _, err := running.Listen(); err != nil {
		return err
	}
	s.servers.Store(r, running)
	listening()
	return running.Run(ctx, nil)
}

// take takes one step, unless a check has failed. It reports whether the step was carried out.
func (s *sim) take(step Step) bool {
	if s.failed() {
		return false
	}
	s.say("%s", step)
	s.turn++
	for _, w := range s.workloads {
		if w.program != nil && slices.Contains(endProtection, step[0]) {
			w.program.protected = false
		}
	}
	s.noteForPods(step)
	op := operationNamed(step[0])
	done := s.aroundSharing(step[0], func() bool { return op.do(s, step[1:]) })
	if done && op.kind != "" {
		s.result.Operations++
		s.overlaps.add(s, op.kind)
	} else if op.kind != "" {
		s.result.Skipped++
	}
	s.maintain()
	return done
}

func (s *sim) say(format string, args ...any) {
	line := strings.ReplaceAll(fmt.Sprintf(format, args...), s.Dir+"/", "")
	line = time.Now().UTC().Format(time.TimeOnly) + " " + line + "\n"
	s.trace.WriteString(line)
	if s.echo != nil {
		io.WriteString(s.echo, line)
	}
}

func (s *sim) fail(kind, format string, args ...any) {
	if !slices.ContainsFunc(s.result.Failures, func(f Failure) bool { return f.Kind == kind }) {
		detail := strings.ReplaceAll(fmt.Sprintf(format, args...), s.Dir+"/", "")
		s.result.Failures = append(s.result.Failures, Failure{kind, detail})
		s.say("FAILED %s: %s", kind, detail)
	}
}

func (s *sim) failed() bool { return len(s.result.Failures) > 0 }

// await runs an action that may take time, and checks the workloads meanwhile.
func (s *sim) await(action func()) {
	if s.tick == nil { // the world is still being built
		action()
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		action()
	}()
	for {
		select {
		case <-done:
			return
		case <-s.tick.C:
			s.observe()
		}
	}
}

func (s *sim) sleep(d time.Duration) { s.await(func() { time.Sleep(d) }) }

// wait lets time pass, in which faults end, programs restart, and status is checked.
func (s *sim) wait(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !s.failed(); {
		s.sleep(min(time.Until(end), 5*time.Second))
		s.maintain()
	}
}

func (s *sim) maintain() {
	s.endFaults(time.Now())
	s.updateClockWindows()
	s.supervise()
	for _, c := range s.family() {
		s.reviewRestored(c)
	}
	s.continueLeaks()
	s.checkPrograms()
	s.checkAbsent()
	s.checkRestarts()
	s.checkStatus()
	s.checkLeases()
}

// newName returns a name that the run has not used.
func (s *sim) newName(prefix string) string {
	s.names++
	return fmt.Sprint(prefix, "-", s.names)
}

func addOnce(list *[]string, s string) {
	if !slices.Contains(*list, s) {
		*list = append(*list, s)
	}
}

// describe adds to the trace what the commands say about each CA, and what each workload holds.
func (s *sim) describe() {
	for _, c := range s.sites {
		if c.gone {
			continue
		}
		roots, _ := s.roots(c)
		s.say("%s has the roots %.6s, and signs under %.6s", c.Name, roots.all, roots.active)
		if s.refresh(c) && c.rotation.Rotation != nil {
			s.say("  %s", c.rotation.Rotation)
		}
		status := s.status(c)
		for _, f := range status.Findings {
			s.say("  %s: %s %s", f.ID, f.Subject, f.Problem)
		}
		for _, line := range status.Unknown {
			s.say("  unknown: %s", line)
		}
	}
	for _, w := range s.workloads {
		if v := w.X509(); v != nil && !w.site.gone {
			var roots []string
			for _, root := range v.OwnRoots() {
				roots = append(roots, idOf(root))
			}
			s.say("%s has the roots %.6s, %d CRLs, and an SVID of issuer %.3x in %s", w, roots, len(v.CRLs),
				v.Leaf().AuthorityKeyId, v.ID().Host)
		}
	}
}
