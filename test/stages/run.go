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
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/lib/needs"
)

// runner runs stages and reports their results.
type runner struct {
	root    string
	tree    *tree
	stages  []stage // all that there are
	results store
	out     io.Writer

	failFast bool // the first failure ends the run
	built    bool // bin/chancery
}

// job is one run of a stage.
type job struct {
	stage
	result
	out      io.Writer
	prefix   []string      // lowers the priority of its steps
	ready    chan struct{} // closed after the set-up
	done     chan struct{} // closed after a run beside other stages
	setUp    bytes.Buffer  // the set-up's output
	held     bytes.Buffer  // the output of a run beside other stages
	setUpErr error
	running  atomic.Bool     // it is its turn, though it may wait for its set-up
	latest   lastLine        // of its set-up or its log
	summary  strings.Builder // the first error of each failed test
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

// setUp does the part of a stage whose speed does not matter.
func (r *runner) setUp(ctx context.Context, j *job, inBackground bool) error {
	do := func(dir string, env []string, args ...string) error {
		if inBackground {
			args = append([]string{"nice", "-n", "19"}, args...)
		}
		cmd := r.command(ctx, dir, env, args...)
		cmd.Stdout = io.MultiWriter(&j.setUp, &j.latest)
		cmd.Stderr = cmd.Stdout
		err := cmd.Run()
		j.SetUpCPU += processorTime(cmd)
		return err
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
	if j.Root && !needs.IsPrivileged() {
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
			compile := slices.Concat([]string{"go", "list", "-export", "-test", "-f={{/**/}}"}, s.buildFlags(), packages)
			if err := do(dir, j.environment(s), compile...); err != nil {
				return fmt.Errorf("compiling: %w", err)
			}
		}
	}
	return nil
}

func (r *runner) command(ctx context.Context, dir string, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = filepath.Join(r.root, dir)
	cmd.Env = append(cmd.Environ(), "CHANCERY_BIN="+filepath.Join(r.root, "bin/chancery"))
	for _, setting := range env {
		cmd.Env = append(cmd.Env, strings.ReplaceAll(setting, "$ROOT", r.root))
	}
	// An interruption must also reach what a script has started.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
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
		"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false -gcflags=all=-dwarf=false -tags=" + noPluginsTag,
		fmt.Sprintf("%s=%t", needs.RequireTools, inCI()), fmt.Sprintf("%s=%t", needs.RequireRoot, inCI() && s.Root),
	}
	if of.Long {
		env = append(env, "CHANCERY_FULL=1")
	}
	if of.Race {
		env = append(env, "CGO_ENABLED=1")
	}
	return append(env, of.Env...)
}

// execute waits for a stage's set-up, runs its steps, and records the result. Its errors are not the stage's.
func (r *runner) execute(ctx context.Context, j *job) error {
	fmt.Fprintf(j.out, "\n== %s: %s\n", j.Name, j.covers)
	j.running.Store(true)
	defer j.running.Store(false)
	<-j.ready
	log, err := os.Create(r.results.path(j.Name, j.Hash, ".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	for line := range strings.Lines(j.setUp.String()) {
		fmt.Fprint(log, line)
		if !isProgress(line) {
			fmt.Fprint(j.out, line)
		}
	}
	started := time.Now()
	failure := j.setUpErr
	for _, s := range j.Steps {
		if j.setUpErr != nil || r.failFast && failure != nil {
			break
		}
		if !s.Early {
			failure = errors.Join(failure, r.step(ctx, j, s, io.MultiWriter(log, &j.latest)))
		}
	}
	if ctx.Err() != nil {
		fmt.Fprintf(j.out, "== %s was stopped, and has no result: %v\n", j.Name, context.Cause(ctx))
		return nil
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
	fmt.Fprintf(j.out, "== %s %s in %s\n", j.Name, j.Outcome, clock(j.Duration))
	return r.results.save(&j.result)
}

func (r *runner) step(ctx context.Context, j *job, s step, log io.Writer) (err error) {
	both := io.MultiWriter(j.out, log)
	if s.Command != "" {
		fmt.Fprintln(both, "$", s.Command)
		cmd := r.command(ctx, ".", j.environment(s), with(j.prefix, "bash", "-c", s.Command)...)
		cmd.Stdout = both
		cmd.Stderr = both
		err := cmd.Run()
		j.CPU += processorTime(cmd)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Command, err)
		}
		return nil
	}
	goTest := []string{"go", "test", fmt.Sprint("-failfast=", r.failFast)}
	modules := s.packagesByModule(r.tree)
	for _, dir := range slices.Sorted(maps.Keys(modules)) {
		args := slices.Concat(j.prefix, goTest, s.buildFlags(), s.testFlags(r.tree), modules[dir])
		cmd := r.command(ctx, dir, j.environment(s), args...)
		events, writer := io.Pipe()
		cmd.Stdout = writer
		cmd.Stderr = writer
		done := make(chan error, 1)
		go func() {
			done <- cmd.Run()
			writer.Close()
		}()
		err = errors.Join(err, report(events, untilStopped{ctx, j.out}, log, &j.summary, &j.tally))
		events.Close()
		if runErr := <-done; runErr != nil {
			err = errors.Join(err, fmt.Errorf("go test: %w", runErr))
		}
		j.CPU += processorTime(cmd)
	}
	return err
}

// clock formats a duration as minutes and seconds.
func clock(d time.Duration) string {
	seconds := int(d.Round(time.Second).Seconds())
	return fmt.Sprintf("%d:%02d", seconds/60, seconds%60)
}
