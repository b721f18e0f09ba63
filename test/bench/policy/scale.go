package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// layout is a way of spreading n policies over workloads.
type layout struct {
	name      string
	workloads func(n int) int
	// namespaces divides the workloads. Without selectors, every policy applies to all workloads of its namespace.
	namespaces func(n int) int
	selectors  bool
	linkerd    bool
}

var layouts = []layout{
	{"one-workload", func(int) int { return 1 }, func(int) int { return 1 }, true, false},
	{"namespace-wide", func(int) int { return 20 }, func(int) int { return 1 }, false, false},
	{"spread", func(n int) int { return n / 2 }, func(n int) int { return n / 100 }, true, false},
	{"one-namespace", func(n int) int { return n / 2 }, func(int) int { return 1 }, true, false},
	{"linkerd-spread", func(n int) int { return n / 4 }, func(n int) int { return n / 100 }, true, true},
	{"linkerd-one-workload", func(int) int { return 1 }, func(int) int { return 1 }, true, true},
}

// linkerdPolicy is a policy for a workload's Server that admits one account. The arguments are its number, namespace,
// workload and version.
const linkerdPolicy = "---\n{apiVersion: policy.linkerd.io/v1alpha1, kind: AuthorizationPolicy, " +
	"metadata: {name: p%[1]d, namespace: n%[2]d}, spec: {targetRef: {group: policy.linkerd.io, kind: Server, name: w%[3]d}, " +
	"requiredAuthenticationRefs: [{kind: ServiceAccount, name: v%[4]d-%[1]d}]}}\n"

// scaleRules are the rules of the policies, in turn. The arguments are the policy's number, a caller's namespace and
// account, and a version that an edit changes.
var scaleRules = []string{
	`rules: [{from: [{source: {principals: [cluster.local/ns/n%[2]d/sa/w%[3]d]}}], ` +
		`to: [{operation: {methods: [GET, POST], paths: ["/v%[4]d/a%[1]d/*"]}}]}]`,
	`rules: [{to: [{operation: {methods: [GET], paths: ["/v%[4]d/{*}/b%[1]d"]}}]}]`,
	`rules: [{from: [{source: {namespaces: [team%[1]d]}}], to: [{operation: {paths: [/v%[4]d/c%[1]d]}}]}]`,
	`action: DENY, rules: [{to: [{operation: {ports: ["8080"], paths: ["/v%[4]d/a%[5]d/admin*"]}}]}]`,
}

// manifests returns the workloads and n policies, of which the last are edited.
func (l layout) manifests(n, edited int) string {
	var b strings.Builder
	workloads := l.workloads(n)
	namespaces := l.namespaces(n)
	for i := range workloads {
		fmt.Fprintf(&b, "---\n{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: w%d, namespace: n%d, "+
			"labels: {app: w%[1]d}}, serviceAccount: w%[1]d, ports: [{port: 8080, protocol: http}]}\n", i, i%namespaces)
		if l.linkerd {
			fmt.Fprintf(&b, "---\n{apiVersion: policy.linkerd.io/v1beta3, kind: Server, metadata: {name: w%d, "+
				"namespace: n%d}, spec: {podSelector: {matchLabels: {app: w%[1]d}}, port: 8080}}\n", i, i%namespaces)
		}
	}
	for i := range n {
		w := i * workloads / n
		selector := ""
		version := 1
		if l.selectors {
			selector = fmt.Sprintf("selector: {matchLabels: {app: w%d}}, ", w)
		}
		if i >= n-edited {
			version = 2
		}
		if l.linkerd {
			fmt.Fprintf(&b, linkerdPolicy, i, w%namespaces, w, version)
			continue
		}
		rules := fmt.Sprintf(scaleRules[i%len(scaleRules)], i, i/2%namespaces, i/2, version, i-3)
		fmt.Fprintf(&b, "---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: p%d, "+
			"namespace: n%d}, spec: {%s%s}}\n", i, w%namespaces, selector, rules)
	}
	return b.String()
}

// onlyLayouts is the start of the names of the layouts to measure.
var onlyLayouts string

// scale measures the CPU time of check and diff with 1,000 and with 10,000 policies.
func scale(ctx context.Context, out io.Writer) error {
	dir, err := os.MkdirTemp("", "policy-scale")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := parts.Binary(ctx, dir)
	if err != nil {
		return err
	}
	commands := []struct{ name, args, want string }{
		{"check", "check old", " 0 errors"},
		{"diff-few", "diff old few", "newly "},
		{"diff-all", "diff old all", "newly "},
	}
	for _, l := range layouts {
		if !strings.HasPrefix(l.name, onlyLayouts) {
			continue
		}
		times := map[string][]time.Duration{}
		incomplete := map[string]string{}
		for _, n := range []int{1000, 10_000} {
			for name, edited := range map[string]int{"old": 0, "few": 3, "all": n} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(l.manifests(n, edited)), 0o600); err != nil {
					return err
				}
			}
			for _, c := range commands {
				cmd := exec.CommandContext(ctx, binary, append([]string{"policy"}, strings.Fields(c.args)...)...)
				cmd.Dir = dir
				text, err := cmd.CombinedOutput()
				if strings.Contains(string(text), "INCOMPLETE") {
					incomplete[c.name] = " (incomplete)"
				} else if err != nil || !strings.Contains(string(text), c.want) {
					return fmt.Errorf("%s, %s of %d: no %q (%v): %s", l.name, c.name, n, c.want, err,
						text[max(0, len(text)-500):])
				}
				times[c.name] = append(times[c.name], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
			}
		}
		for _, c := range commands {
			small := times[c.name][0]
			large := times[c.name][1]
			ratio := float64(large) / float64(small)
			fmt.Fprintf(out, "policy scale layout=%s command=%s cpu1000=%dms cpu10000=%dms ratio=%.1f target=15 %s%s\n",
				l.name, c.name, small.Milliseconds(), large.Milliseconds(), ratio,
				verdict(ratio <= 15 && incomplete[c.name] == ""), incomplete[c.name])
		}
	}
	return nil
}
