package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
)

// runner runs stages and reports their results.
type runner struct {
	root    string
	tree    *tree
	stages  []stage // all that there are
	results store
	out     io.Writer
	linked  string // the directory that keeps the tests' binaries

	failFast bool // the first stage that fails ends the run
	built    bool // bin/chancery
}

// job is one run of a stage.
type job struct {
	stage
	result
	latest  lastLine        // of its set-up or its log
	summary strings.Builder // the first error of each failed test
	yields  bool            // its commands have a low priority now

	prepared chan struct{} // closed after its set-up, which leaves the next two fields
	output   bytes.Buffer
	failure  error
}

func (r *runner) hash(s stage) (string, error) {
	cmd := exec.Command("bash", append([]string{installScript, "--recipe"}, s.Tools...)...)
	cmd.Dir = r.root
	cmd.Stderr = os.Stderr
	recipes, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("reading the recipes of the tools of the stage %s: %w", s.Name, err)
	}
	return s.hash(r.tree, recipes)
}

const installScript = "test/tools/install.sh"

// inCI reports whether a missing tool or permission is an error.
func inCI() bool { return os.Getenv("CI") == "true" }

// prepare sets a stage up, and keeps the output and the error for the stage's turn.
func (r *runner) prepare(ctx context.Context, j *job) {
	started := time.Now()
	j.failure = r.setUp(ctx, j)
	j.SetUp = time.Since(started)
}

// setUp installs a stage's tools, and compiles and links all that it runs.
func (r *runner) setUp(ctx context.Context, j *job) error {
	do := func(dir string, env []string, args ...string) error {
		cmd := r.command(ctx, j, dir, env, args...)
		cmd.Stdout = io.MultiWriter(&j.output, &j.latest)
		cmd.Stderr = cmd.Stdout
		return cmd.Run()
	}
	if len(j.Tools) > 0 {
		fmt.Fprintln(&j.latest, "installing its tools")
		if err := do(".", []string{"CI=true"}, append([]string{"bash", installScript}, j.Tools...)...); err != nil {
			j.Note = "a tool is missing, so its tests were skipped"
			if inCI() {
				return errors.New("a tool is missing")
			}
		}
	}
	if j.Root && !testenv.IsPrivileged() {
		j.Note = "the tests that need root were skipped"
		if inCI() {
			return errors.New("the stage needs root with all capabilities")
		}
	}
	if j.Binary && !r.built {
		if err := do(".", nil, "make", "--silent", "build", "TAGS=", "CGO_ENABLED=0"); err != nil {
			return fmt.Errorf("make build: %w", err)
		}
		r.built = true
	}
	for _, s := range j.Steps {
		if s.Early {
			if err := do(".", with(s.Env, "GOGC=400"), "bash", "-c", s.Command); err != nil {
				return fmt.Errorf("%s: %w", s.Command, err)
			}
		}
		for dir, packages := range s.packagesByModule(r.tree) {
			fmt.Fprintf(&j.latest, "compiling the tests of %d packages\n", len(packages))
			compile := slices.Concat(r.goTest(s), []string{"-exec=true"}, packages) // runs no test
			if err := do(dir, j.environment(s), compile...); err != nil {
				return fmt.Errorf("compiling: %w", err)
			}
		}
	}
	return nil
}

func (r *runner) command(ctx context.Context, j *job, dir string, env []string, args ...string) *exec.Cmd {
	if j.yields {
		args = yielding(args)
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = filepath.Join(r.root, dir)
	cmd.Env = append(cmd.Environ(), "CHANCERY_BIN="+filepath.Join(r.root, "bin/chancery"))
	for _, setting := range env {
		cmd.Env = append(cmd.Env, strings.ReplaceAll(setting, "$ROOT", r.root))
	}
	// An interruption must also reach what a script has started.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: !j.yields, Setsid: j.yields} // a session is a process group too
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// processorTime returns what a command has used, with the children that it has waited for.
func processorTime(cmd *exec.Cmd) time.Duration {
	if state := cmd.ProcessState; state != nil {
		return state.UserTime() + state.SystemTime()
	}
	return 0
}

// environment sets everything that selects tests, so that the caller's environment cannot.
func (s stage) environment(of step) []string {
	env := []string{
		"CHANCERY_STAGE_TOOLS=" + strings.Join(s.Tools, " "), "CHANCERY_FULL=", "FLEET_AGENTS=", "RING_SOAK=",
		"LIFECYCLE_UPGRADE=", "CHANCERY_SEED=",
		"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false -gcflags=all=-dwarf=false -tags=" + noPluginsTag,
		fmt.Sprintf("%s=%t", testenv.RequireTools, inCI()), fmt.Sprintf("%s=%t", testenv.RequireRoot, inCI() && s.Root),
	}
	if of.Long {
		env = append(env, "CHANCERY_FULL=1")
	}
	if of.needsCgo() {
		env = append(env, "CGO_ENABLED=1")
	}
	return append(env, of.Env...)
}

// execute waits for a stage's set-up, runs all its steps, and records the result. Its errors are not the stage's.
func (r *runner) execute(ctx context.Context, j *job) error {
	fmt.Fprintf(r.out, "\n== %s: %s\n", j.Name, j.covers)
	defer showProgress(r.out, j)()
	log, err := os.Create(r.results.path(j.Name, j.Hash, ".log"))
	if err != nil {
		return err
	}
	defer log.Close()

	<-j.prepared
	failure := j.failure
	for line := range strings.Lines(j.output.String()) {
		if !isProgress(line) {
			fmt.Fprint(io.MultiWriter(r.out, log), line)
		}
	}

	started := time.Now()
	if failure == nil {
		for _, s := range j.Steps {
			if !s.Early {
				failure = errors.Join(failure, r.step(ctx, j, s, io.MultiWriter(log, &j.latest)))
			}
		}
	}
	if ctx.Err() != nil {
		return fmt.Errorf("the stage %s was stopped, and has no result: %w", j.Name, context.Cause(ctx))
	}
	for _, problem := range abandoned(r.tree, r.stages, j.Skipped) {
		failure = errors.Join(failure, errors.New(problem))
	}
	j.Finished = time.Now()
	j.Duration = j.Finished.Sub(started)

	hash, err := r.hash(j.stage)
	if err != nil {
		return err
	}
	if hash != j.Hash {
		j.Note = "its files changed while it ran"
	}
	switch {
	case failure != nil:
		j.Outcome = failed
		fmt.Fprintf(&j.summary, "stage %s: %v\nits log is %s\n", j.Name, failure, log.Name())
	case j.Note != "":
		j.Outcome = partial
	default:
		j.Outcome = passed
	}
	fmt.Fprintf(r.out, "== %s %s in %s\n", j.Name, j.Outcome, clock(j.Duration))
	return r.results.save(&j.result)
}

func (r *runner) step(ctx context.Context, j *job, s step, log io.Writer) (err error) {
	both := io.MultiWriter(r.out, log)
	if s.Command != "" {
		fmt.Fprintln(both, "$", s.Command)
		cmd := r.command(ctx, j, ".", j.environment(s), "bash", "-c", s.Command)
		cmd.Stdout = both
		cmd.Stderr = both
		err := cmd.Run()
		j.CPU += processorTime(cmd)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Command, err)
		}
		return nil
	}
	if s.Repeat {
		return r.repeat(ctx, j, s, log)
	}
	modules := s.packagesByModule(r.tree)
	for _, dir := range slices.Sorted(maps.Keys(modules)) {
		// Go's cache knows the files and variables that a test reads, but not those of the programs that it starts.
		var cacheable, others []string
		for _, arg := range modules[dir] {
			if r.tree.testsStartProcesses(path.Join(dir, arg)) {
				others = append(others, arg)
			} else {
				cacheable = append(cacheable, arg)
			}
		}
		if len(cacheable) > 0 {
			err = errors.Join(err, r.test(ctx, j, s, log, dir, cacheable))
		}
		if len(others) > 0 {
			err = errors.Join(err, r.test(ctx, j, s, log, dir, with(others, "-count=1")))
		}
	}
	return err
}

const linkScript = "test/stages/link.sh"

// goTest returns the start of a command that builds a step's tests.
func (r *runner) goTest(s step) []string {
	linked := filepath.Join(r.linked, strings.Join(with([]string{"tests"}, s.Tags...), "-"))
	if s.Race {
		linked += "-race"
	}
	toolexec := fmt.Sprintf(`-toolexec=sh "%s" "%s"`, filepath.Join(r.root, linkScript), linked)
	return with([]string{"go", "test", "-vet=off", toolexec}, s.buildFlags()...)
}

func (r *runner) test(ctx context.Context, j *job, s step, log io.Writer, module string, args []string) error {
	args = slices.Concat(r.goTest(s), s.testFlags(r.tree, j.yields), args)
	cmd := r.command(ctx, j, module, j.environment(s), args...)
	events, writer := io.Pipe()
	cmd.Stdout = writer
	cmd.Stderr = writer
	done := make(chan error, 1)
	go func() {
		done <- cmd.Run()
		writer.Close()
	}()
	err := report(events, untilStopped{ctx, r.out}, log, &j.summary, &j.tally)
	events.Close()
	if runErr := <-done; runErr != nil {
		err = errors.Join(err, fmt.Errorf("go test: %w", runErr))
	}
	j.CPU += processorTime(cmd)
	return err
}

// clock formats a duration as minutes and seconds.
func clock(d time.Duration) string {
	seconds := int(d.Round(time.Second).Seconds())
	return fmt.Sprintf("%d:%02d", seconds/60, seconds%60)
}
