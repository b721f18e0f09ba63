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
	"syscall"
	"time"
)

// runner runs stages one after another, except for those that run beside another. Meanwhile it sets up the later ones
// at the lowest priority, so that the processors install and compile while tests wait.
type runner struct {
	root    string
	tree    *tree
	stages  []stage // all that there are
	results store
	out     io.Writer

	built bool // bin/chancery
}

// job is one run of a stage.
type job struct {
	stage
	result
	out      io.Writer
	prefix   []string      // lowers the priority of its steps
	ready    chan struct{} // closed after the set-up
	setUp    bytes.Buffer  // its output
	setUpErr error
	summary  strings.Builder // the first error of each failed test
}

// run runs the stages, and records and returns their results. A stage that fails is never retried, and does not stop
// the others.
func (r *runner) run(ctx context.Context, stages []stage) (jobs []*job, err error) {
	for _, s := range stages {
		hash, err := r.hash(s)
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, &job{stage: s, result: result{Stage: s.Name, Hash: hash}, ready: make(chan struct{})})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for i, j := range jobs {
			j.setUpErr = r.setUp(ctx, j, i > 0)
			close(j.ready)
		}
	}()
	for _, j := range jobs {
		if slices.ContainsFunc(jobs, func(first *job) bool { return first.Name == j.beside }) {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(jobs), func(other *job) bool { return other.beside != j.Name })
		if err := r.executeBeside(ctx, j, others); err != nil {
			return nil, err
		}
	}
	return jobs, nil
}

// executeBeside runs a stage, and meanwhile the others in turn. It prints their output afterwards.
func (r *runner) executeBeside(ctx context.Context, j *job, others []*job) error {
	var held bytes.Buffer
	done := make(chan error, 1)
	go func() {
		var err error
		for _, other := range others {
			other.out, other.prefix = &held, []string{"nice", "-n", "5"}
			err = errors.Join(err, r.execute(ctx, other))
		}
		done <- err
	}()
	j.out = r.out
	err := errors.Join(r.execute(ctx, j), <-done)
	held.WriteTo(r.out)
	return err
}

func (r *runner) hash(s stage) (string, error) {
	cmd := exec.Command("bash", append([]string{installScript, "--recipe"}, s.Tools...)...)
	cmd.Dir, cmd.Stderr = r.root, os.Stderr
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
		cmd.Stdout, cmd.Stderr = &j.setUp, &j.setUp
		err := cmd.Run()
		if state := cmd.ProcessState; state != nil {
			j.SetUpCPU += state.UserTime() + state.SystemTime()
		}
		return err
	}
	if len(j.Tools) > 0 {
		if err := do(".", []string{"CI=true"}, append([]string{"bash", installScript}, j.Tools...)...); err != nil {
			j.Note = "a tool is missing, so its tests were skipped"
			if inCI() {
				return errors.New("a tool is missing")
			}
		}
	}
	if j.Root && os.Getuid() != 0 {
		j.Note = "the tests that need root were skipped"
		if inCI() {
			return errors.New("the stage needs root")
		}
	}
	largeHeap := []string{"GOGC=400"}
	if j.Binary && !r.built {
		if err := do(".", largeHeap, "make", "--silent", "build", "TAGS=", "CGO_ENABLED=0"); err != nil {
			return fmt.Errorf("make build: %w", err)
		}
		r.built = true
	}
	for _, s := range j.Steps {
		if s.Early {
			if err := do(".", slices.Concat(largeHeap, s.Env), "bash", "-c", s.Command); err != nil {
				return fmt.Errorf("%s: %w", s.Command, err)
			}
		}
		for dir, packages := range s.packagesByModule(r.tree) {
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

// environment sets everything that selects tests, so that the caller's environment cannot.
func (s stage) environment(of step) []string {
	env := []string{
		"CHANCERY_STAGE_TOOLS=" + strings.Join(s.Tools, " "), "CHANCERY_FULL=", "FLEET_AGENTS=", "RING_SOAK=",
		"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false -tags=" + noPluginsTag,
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
	select {
	case <-j.ready:
	case <-time.After(5 * time.Second):
		fmt.Fprintln(j.out, "waiting for its tools, compilers or linters, which take minutes on a new machine")
		<-j.ready
	}
	log, err := os.Create(r.results.path(j.Name, j.Hash, ".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	for line := range strings.Lines(j.setUp.String()) {
		fmt.Fprint(log, line)
		if !strings.HasPrefix(line, "go: downloading ") {
			fmt.Fprint(j.out, line)
		}
	}
	started, failure := time.Now(), j.setUpErr
	for _, s := range j.Steps {
		if j.setUpErr == nil && !s.Early {
			failure = errors.Join(failure, r.step(ctx, j, s, log))
		}
	}
	if ctx.Err() != nil {
		return fmt.Errorf("the stage %s was interrupted, and has no result", j.Name)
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
		cmd.Stdout, cmd.Stderr = both, both
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%s: %w", s.Command, err)
		}
		return nil
	}
	modules := s.packagesByModule(r.tree)
	for _, dir := range slices.Sorted(maps.Keys(modules)) {
		args := slices.Concat(j.prefix, []string{"go", "test"}, s.buildFlags(), s.testFlags(r.tree), modules[dir])
		cmd := r.command(ctx, dir, j.environment(s), args...)
		events, writer := io.Pipe()
		cmd.Stdout, cmd.Stderr = writer, writer
		done := make(chan error, 1)
		go func() {
			done <- cmd.Run()
			writer.Close()
		}()
		err = errors.Join(err, report(events, j.out, log, &j.summary, &j.tally))
		events.Close()
		if runErr := <-done; runErr != nil {
			err = errors.Join(err, fmt.Errorf("go test: %w", runErr))
		}
	}
	return err
}

// clock formats a duration as minutes and seconds.
func clock(d time.Duration) string {
	seconds := int(d.Round(time.Second).Seconds())
	return fmt.Sprintf("%d:%02d", seconds/60, seconds%60)
}
