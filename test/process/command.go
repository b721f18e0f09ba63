package process

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Command is a command line of a test. It is killed at its limit or when the test ends, so a cleanup cannot run one.
type Command struct {
	Dir   string   // working directory; empty: the test's
	Env   []string // the whole environment; nil: the test's own
	Limit time.Duration

	t     testing.TB
	path  string
	args  []string
	stdin io.Reader
}

// NewCommand returns a command whose limit is Timeout.
func NewCommand(t testing.TB, path string, args ...string) Command {
	return Command{Limit: Timeout, t: t, path: path, args: args}
}

// WithInput returns the command with a text on its standard input.
func (c Command) WithInput(text string) Command {
	c.stdin = strings.NewReader(text)
	return c
}

// Run returns the two outputs apart, and the error of package exec.
func (c Command) Run() (stdout, stderr string, err error) {
	var out, errs strings.Builder
	err = c.run(&out, &errs)
	return out.String(), errs.String(), err
}

// Output returns the standard output. The error quotes the standard error.
func (c Command) Output() (string, error) {
	stdout, stderr, err := c.Run()
	return stdout, c.explain(err, stderr)
}

// CombinedOutput returns both outputs as one text. The error quotes that text.
func (c Command) CombinedOutput() (string, error) {
	var both strings.Builder
	err := c.run(&both, &both)
	return both.String(), c.explain(err, both.String())
}

// MustOutput is Output for a command that must succeed.
func (c Command) MustOutput() string {
	c.t.Helper()
	stdout, stderr, err := c.Run()
	c.failOn(err, stdout+stderr)
	return stdout
}

// Must is CombinedOutput for a command that must succeed.
func (c Command) Must() string {
	c.t.Helper()
	var both strings.Builder
	err := c.run(&both, &both)
	c.failOn(err, both.String())
	return both.String()
}

// Start runs the command in the background until the test ends, without its limit and its input.
func (c Command) Start(name string) *Process {
	c.t.Helper()
	return Start(c.t, Config{Name: name, Path: c.path, Args: c.args, Dir: c.Dir, Env: c.Env})
}

func (c Command) run(stdout, stderr io.Writer) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), c.Limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, c.path, c.args...)
	cmd.Dir = c.Dir
	cmd.Env = c.Env
	cmd.Stdin = c.stdin
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	return cmd.Run()
}

// explain leaves out the arguments. A test that looks for a value in the error would otherwise find its own input.
func (c Command) explain(err error, output string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w: %.2000s", filepath.Base(c.path), err, output)
}

func (c Command) failOn(err error, output string) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("%s %s: %v\n%s", filepath.Base(c.path), strings.Join(c.args, " "), err, output)
	}
}
