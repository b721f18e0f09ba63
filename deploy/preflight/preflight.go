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

// target is what the checks examine: a planned installation, and the cluster that it goes to.
type target struct {
	*Cluster
	Install
}

// checks lists the checks in the order of their results. A check reports its findings to its outcome. It returns an
// error only if it could not be completed.
var checks = []struct {
	name string
	run  func(context.Context, target, *outcome) error
}{
	{"version", checkVersion},
	{"permissions", checkPermissions},
	{"platform", checkPlatform},
	{"nodes", checkNodes},
	{"storage", checkStorage},
	{"token-keys", checkTokenKeys},
	{"pod-security", checkPodSecurity},
	{"release", checkRelease},
	{"config", checkConfigs},
	{"in-use", checkDependents},
	{"crds", checkCRDs},
	{"linkerd", checkLinkerdTargets},
	{"ca", checkCA},
	{"network-policy", checkNetworkPolicy},
	{"cni", checkCNI},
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
			out := &outcome{check: each.name}
			if !install.Values.Server.Enabled && slices.Contains(ofServers, each.name) {
				_ = out.skip("server.enabled is false") // it returns nil
			} else if err := each.run(ctx, target{cluster, install}, out); err != nil {
				out.unknown(err)
			}
			results[i] = out.results
		})
	}
	wg.Wait()
	return slices.Concat(results...), ctx.Err()
}
