package policy

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/ztunnel"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
)

const samples = "../../../deploy/samples"

// sampleTests returns the PolicyTests of all samples, each with the policies and workloads that it applies to.
func sampleTests(t *testing.T) map[*assert.Test]*Input {
	t.Helper()
	w := &Input{}
	if err := w.Read(samples, OnlyTests); err != nil {
		t.Fatal(err)
	}
	if err := w.Invalid(); err != nil {
		t.Fatal(err)
	}
	out := map[*assert.Test]*Input{}
	for _, one := range w.Tests {
		input, err := forTest(one, nil)
		if err != nil {
			t.Fatalf("%s: %v", one.Source, err)
		}
		out[one] = input
	}
	return out
}

// TestSamples checks that each sample is listed in the README, has a policy and a test, and passes `chancery policy
// test`.
func TestSamples(t *testing.T) {
	var out bytes.Buffer
	cmd := Command("")
	cmd.SetArgs([]string{"test", samples})
	cmd.SetOut(&out)
	if err := cmd.Execute(); err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	folders, err := os.ReadDir(samples)
	if err != nil {
		t.Fatal(err)
	}
	list, err := os.ReadFile(samples + "/README.md")
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, f := range folders {
		if !f.IsDir() {
			continue
		}
		if n++; !strings.Contains(string(list), "`"+f.Name()+"`") {
			t.Errorf("README.md has no %s", f.Name())
		}
		for _, name := range []string{"policy.yaml", "test.yaml"} {
			if _, err := os.Stat(filepath.Join(samples, f.Name(), name)); err != nil {
				t.Error(err)
			}
		}
		if !strings.Contains(out.String(), "passed  "+f.Name()+" (") {
			t.Errorf("no test of sample %s has passed", f.Name())
		}
	}
	if n < 25 {
		t.Errorf("only %d samples", n)
	}
	var assertions int
	for one := range sampleTests(t) {
		assertions += len(one.Assertions)
	}
	if assertions < 120 {
		t.Errorf("only %d assertions", assertions)
	}
}

// decisions calls f with each request of the samples and what was decided.
func decisions(t *testing.T, f func(one *assert.Test, d Decision)) {
	t.Helper()
	for one, w := range sampleTests(t) {
		all, err := (&subject{input: w, policies: w.attach()}).decide(one, time.Now())
		if err != nil {
			t.Fatalf("%s: %v", one.Source, err)
		}
		for _, d := range all {
			if trace := d.Effective.Explain(d.Case.Query); trace.Why != d.Why {
				t.Errorf("%s: the reason is %q, but Explain says %q", one.Source, d.Why, trace.Why)
			}
			f(one, d)
		}
	}
}

// TestSamplesOnZtunnel checks that the compiled ztunnel policies agree with Decide on the samples' requests. Requests
// for other protocols are evaluated as ztunnel connections.
func TestSamplesOnZtunnel(t *testing.T) {
	n := map[bool]int{}
	decisions(t, func(one *assert.Test, d Decision) {
		q := d.Case.Query
		want := d.Decision.Outcome == policy.Allowed
		if q.Capability != policy.Ztunnel {
			q.Capability = policy.Ztunnel
			q.Request = nil
			want = d.Effective.Decide(q).Outcome == policy.Allowed
		}
		got, by := ztunneltest.Decide(ztunnel.Compile(d.Effective).Authorizations, ztunneltest.Of(q))
		if n[got]++; got != want {
			t.Errorf("%s: assertions[%d]: %s: Decide says %t, ztunnel %t (%s)", one.Source, d.Case.Index, describe(d.Case), want, got, by)
		}
	})
	t.Logf("agreed: %d allowed, %d denied on ztunnel", n[true], n[false])
	if n[true] < 20 || n[false] < 20 {
		t.Errorf("too few: %v", n)
	}
}

// TestSamplesInEachCommand checks that `check` finds no error in any sample, and that `compile`, in both formats, and
// `explain` succeed for two workloads.
func TestSamplesInEachCommand(t *testing.T) {
	folders, err := filepath.Glob(samples + "/*/policy.yaml")
	if err != nil || len(folders) == 0 {
		t.Fatal(err)
	}
	run := func(args ...string) string {
		t.Helper()
		var out, said bytes.Buffer
		cmd := Command("")
		cmd.SetArgs(args)
		cmd.SetOut(&out)
		cmd.SetErr(&said)
		if err := cmd.Execute(); err != nil {
			t.Errorf("%s: %v", args, err)
		}
		return out.String()
	}
	for _, f := range folders {
		from := []string{"-f", filepath.Dir(f), "-f", samples + "/workloads.yaml"}
		if mesh := filepath.Join(filepath.Dir(f), "mesh.yaml"); exists(mesh) {
			from = append(from, "--mesh-config", mesh)
		}
		with := func(args ...string) string { return run(append(args, from...)...) }
		if out := with("check"); !strings.Contains(out, ": 0 errors, ") {
			t.Errorf("%s: %s", f, out)
		}
		for _, w := range []string{"foo/httpbin", "default/mongodb"} {
			if out := with("compile", "--for", w); !strings.Contains(out, "httpFilters:") {
				t.Errorf("%s: %s", f, out)
			}
			if out := with("compile", "--for", w+":8000"); !strings.Contains(out, "filterChains:") {
				t.Errorf("%s: %s", f, out)
			}
			with("compile", "--for", w, "--format", "ztunnel")
			if out := with("explain", "--from", "default/curl", "--to", w+":8000"); !strings.Contains(out, "  why  ") {
				t.Errorf("%s: %s", f, out)
			}
		}
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
