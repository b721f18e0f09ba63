// Package preflight predicts what would fail if the Helm chart were installed in a cluster, and names the remedy.
//
// It stores nothing in the cluster: its requests are reads, dry runs, access reviews and one request for a short-lived
// token. It never reads the sealing key. A check that cannot be completed is reported as unknown.
package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/kube/dependents"
)

// Status is the outcome of a check.
type Status string

// The outcomes.
const (
	Passed  Status = "passed"
	Skipped Status = "skipped" // it does not apply to these values
	Warning Status = "warning"
	Unknown Status = "unknown" // it could not be checked
	Failed  Status = "failed"
)

// Result is one finding of a check, or its outcome if it found nothing.
type Result struct {
	Check   string `json:"check"`
	Status  Status `json:"status"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

// Install describes the planned `helm install` or `helm upgrade`.
type Install struct {
	Release, Namespace string
	Values             Values
	// CheckConfigs validates the configs as the chart's Jobs do. The caller supplies it, because it needs the server's
	// code. Run requires it.
	CheckConfigs func(context.Context, *dependents.Plan) error
}

// checks lists the checks in the order of their results. A check records its findings with report. It returns an error
// only if it could not be completed.
var checks = []struct {
	name string
	run  func(*check, context.Context) error
}{
	{"version", (*check).version},
	{"permissions", (*check).permissions},
	{"platform", (*check).platform},
	{"nodes", (*check).nodes},
	{"storage", (*check).storage},
	{"token-keys", (*check).tokenKeys},
	{"pod-security", (*check).podSecurity},
	{"release", (*check).release},
	{"config", (*check).configs},
	{"in-use", (*check).dependents},
	{"crds", (*check).crds},
	{"linkerd", (*check).linkerdTargets},
	{"ca", (*check).ca},
	{"network-policy", (*check).networkPolicy},
	{"cni", (*check).cni},
}

// ofServers are the checks that do not apply to a cluster with agents alone.
var ofServers = []string{"storage", "token-keys", "ca", "network-policy"}

// Run makes all checks, and returns at least one result for each. It fails only if the API server does not answer.
func Run(ctx context.Context, cluster *Cluster, install Install) ([]Result, error) {
	if _, err := cluster.get(ctx, "/api", nil); err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", cluster.Host, err)
	}
	results := make([][]Result, len(checks))
	var wg sync.WaitGroup
	for i, each := range checks {
		wg.Go(func() {
			c := &check{Cluster: cluster, Install: install, name: each.name}
			if !install.Values.Server.Enabled && slices.Contains(ofServers, each.name) {
				_ = c.skip("server.enabled is false") // it returns nil
			} else if err := each.run(c, ctx); err != nil {
				c.unknown(err)
			}
			results[i] = c.results
		})
	}
	wg.Wait()
	return slices.Concat(results...), ctx.Err()
}

// check collects the results of one check.
type check struct {
	*Cluster
	Install
	name    string
	results []Result
}

func (c *check) report(status Status, message, fix string) {
	c.results = append(c.results, Result{c.name, status, message, fix})
}

// unknown records that err kept the check from being completed.
func (c *check) unknown(err error) {
	fix := ""
	if unauthorized(err) {
		fix = "run this as a user with that permission"
	}
	c.report(Unknown, err.Error(), fix)
}

// pass records that the check has passed, unless it has already reported something. It returns nil, so that a check can
// end with `return c.pass(...)`.
func (c *check) pass(format string, args ...any) error {
	if len(c.results) == 0 {
		c.report(Passed, fmt.Sprintf(format, args...), "")
	}
	return nil
}

// skip records that the check does not apply. It returns nil, as pass does.
func (c *check) skip(reason string) error {
	c.report(Skipped, reason, "")
	return nil
}
