package policy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCheckIsBounded checks that `policy check` limits the errors and warnings that it lists, and still reports how
// many there are.
func TestCheckIsBounded(t *testing.T) {
	const n = maxListed + 20
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: p%d, namespace: a}, spec: {action: NO}}\n---\n", i)
		fmt.Fprintf(&b, "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: q%d, namespace: a}, spec: {rules: [{to: [{operation: {paths: [x]}}]}]}}\n---\n", i)
	}
	dir := t.TempDir()
	docs := strings.Split(b.String(), "---\n")
	for i := 0; i < len(docs); i += 5000 {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%05d.yaml", i)), []byte(strings.Join(docs[i:min(i+5000, len(docs))], "---\n")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run := func(args ...string) string {
		var out bytes.Buffer
		cmd := Command("")
		cmd.SetArgs(append([]string{"check", dir}, args...))
		cmd.SetOut(&out)
		cmd.SilenceUsage = true
		cmd.SilenceErrors = true
		if err := cmd.Execute(); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%d errors", n)) {
			t.Errorf("%v", err)
		}
		return out.String()
	}
	text := run()
	if lines := strings.Count(text, "\n"); lines > 500 {
		t.Errorf("%d lines", lines)
	}
	for _, want := range []string{fmt.Sprintf("and %d more errors; see -o json\n", n-200), " more warnings; see -o json\n", fmt.Sprintf("%d policies, 0 workloads: %d errors, ", 2*n, n)} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q", want)
		}
	}
	var r report
	if err := json.Unmarshal([]byte(run("-o", "json")), &r); err != nil {
		t.Fatal(err)
	}
	if len(r.Errors) != maxListed || r.ErrorCount != n || len(r.Warnings) != maxListed || r.WarningCount < n {
		t.Errorf("%d of %d errors, %d of %d warnings", len(r.Errors), r.ErrorCount, len(r.Warnings), r.WarningCount)
	}
}
