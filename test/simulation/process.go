package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// A job runs in a process of its own, so that a panic or a deadlock is a failure like any other, and can be shrunk.

const (
	// jobEnv names the file with a child's job. The child replaces its content with the result.
	jobEnv = "CHANCERY_SIMULATION_JOB"

	// longestJob is the real time after which a job counts as deadlocked, in a test without a timeout.
	longestJob = 15 * time.Minute
	// reportTime is what a test needs to report a deadlocked job before its own timeout.
	reportTime = 30 * time.Second
)

// jobTimeout returns the real time after which a job counts as deadlocked. That is all the time which the test has
// left, because a job's duration depends on the processors' other work, and CI runs it at a low priority.
func jobTimeout(t *testing.T) time.Duration {
	if end, limited := t.Deadline(); limited {
		return max(time.Until(end)-reportTime, time.Second)
	}
	return longestJob
}

// ChildTest is the name of the test that must call Child.
const ChildTest = "TestSimulationChild"

// Child plays the job that Run has given to this process. Without one, it does nothing.
func Child(t *testing.T, main Main) {
	file := os.Getenv(jobEnv)
	if file == "" {
		return
	}
	var job Job
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &job)
	}
	if err != nil {
		t.Fatal(err)
	}
	play(t, main, job, func(r Result) {
		data, _ := json.Marshal(r) // has only strings and numbers
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Error(err)
		}
	})
}

// Run runs a job in a new process of the test binary.
func Run(t *testing.T, job Job) (r Result) {
	t.Helper()
	dir, err := os.MkdirTemp(memoryDir(), "sim")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "job")
	data, _ := json.Marshal(job) // has only strings and numbers
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{"-test.run=^" + ChildTest + "$", "-test.timeout=" + jobTimeout(t).String()}
	if job.Logs {
		args = append(args, "-test.v")
	}
	cmd := exec.CommandContext(context.Background(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), jobEnv+"="+file, "GOMAXPROCS=1", "GOGC=400", "TMPDIR="+dir, "HOME="+dir)
	out, exited := cmd.CombinedOutput()
	if data, err := os.ReadFile(file); err != nil || json.Unmarshal(data, &r) != nil {
		t.Fatalf("no result: %v\n%s", err, out)
	}
	if job.Logs {
		r.Trace = string(out)
	}
	if exited != nil {
		if i := max(bytes.Index(out, []byte("panic: ")), bytes.Index(out, []byte("fatal error: "))); i >= 0 {
			out = out[i:]
		}
		r.Failures = append(r.Failures, Failure{"process: crashed", text.Clip(withoutIdle(string(out)), 6000)})
	}
	return r
}

// withoutIdle drops the stacks that let simulated time pass. After a timeout, one of the others has stopped it.
func withoutIdle(dump string) string {
	return strings.Join(slices.DeleteFunc(strings.Split(dump, "\n\n"), func(stack string) bool {
		header, _, _ := strings.Cut(stack, "\n")
		return strings.HasPrefix(dump, "panic: test timed out") && strings.Contains(header, "(durable)")
	}), "\n\n")
}

// memoryDir returns a directory in memory, or "" for the default one.
func memoryDir() string {
	if info, err := os.Stat("/dev/shm"); err == nil && info.IsDir() {
		return "/dev/shm"
	}
	return ""
}

// Has reports whether a check of some kind has failed.
func (r Result) Has(kind string) bool {
	return slices.ContainsFunc(r.Failures, func(f Failure) bool { return f.Kind == kind })
}

// Shrunk returns the result of the shortest script that it finds within a time, and that fails as r does.
func Shrunk(t *testing.T, r Result, limit time.Duration) Result {
	script, err := ParseScript(r.Script)
	if err != nil {
		return r
	}
	kind := r.Failures[0].Kind
	end := time.Now().Add(limit)
	Shrink(script, func(s Script) bool {
		if time.Now().After(end) {
			return false
		}
		shorter := Run(t, Job{Script: s.String()})
		if shorter.Has(kind) {
			r = shorter
		}
		return shorter.Has(kind)
	})
	return r
}

// Report describes a run that failed.
func (r Result) Report() string {
	var b strings.Builder
	for _, f := range r.Failures {
		fmt.Fprintf(&b, "%s: %s\n", f.Kind, f.Detail)
	}
	fmt.Fprintf(&b, "\nThis script repeats it:\n\n%s\n%s", r.Script, r.Trace)
	return b.String()
}
