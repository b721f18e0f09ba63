package preflight

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dependents"
)

// checkDependents predicts whether the chart's hook would refuse the values, because they remove a feature in use.
func checkDependents(ctx context.Context, t target, out *outcome) error {
	// The servers are not asked, because a session with them would leave a request in the cluster.
	impact, err := dependents.Assess(ctx, t.client, t.plan(), new(dependents.Upgrade))
	if err != nil {
		return err
	}
	keep := "keep the installed values with Helm's --reset-then-reuse-values, and check them with `helm get values " +
		t.Release + " -n " + t.Namespace + " -o yaml | chancery preflight -f -`"
	var steps []string
	for _, r := range impact.Removals {
		steps = collect.AppendNew(steps, cmp.Or(r.Remedy(), keep))
	}
	fix := strings.Join(steps, "; also ") + "; or accept with --set force=" + impact.Token
	if t.Values.Force == impact.Token {
		fix = "none is needed, because the value force accepts this"
	}
	for i, r := range impact.Removals { // the fix is printed once, after the last removal
		out.report(Warning, fmt.Sprintf("these values remove %s", r), only(i == len(impact.Removals)-1, fix))
	}
	if err := checkSPIFFEIDs(ctx, t, out); err != nil {
		return err
	}
	return out.pass("the values remove no feature that is in use")
}

// only returns value if the condition is true, and otherwise the zero value.
func only[T any](condition bool, value T) (zero T) {
	if condition {
		return value
	}
	return zero
}

// plan repeats the chart's template chancery.plan as far as features and validity depend on it. Tests compare the two.
func (i *Install) plan() *dependents.Plan {
	v := &i.Values
	p := &dependents.Plan{Namespace: i.Namespace, AgentNamespace: v.Agent.Namespace}
	p.Target.Injects = v.injects()
	if v.Server.Enabled {
		p.Target.Server = v.serverConfig()
		p.Target.External = v.Server.ExternalService.Type != ""
	} else {
		p.Target.Certificates = v.issuesCertificates()
	}
	if v.Agent.Enabled {
		p.Target.Agent = &dependents.Agent{
			Config: v.agentConfig(), SPIFFEDriver: v.SPIRE.CSIDriver,
			NodeSelector: v.Agent.NodeSelector, Tolerations: v.Agent.Tolerations,
		}
		if a := v.Agent.Affinity; a != nil { // the default excludes only nodes that run no DaemonSet
			p.Target.Agent.NodeAffinity = a.NodeAffinity
		}
	}
	return p
}

// over merges given into defaults, and returns defaults. It merges a copy, because callers change the result while
// other checks read the values.
func over(defaults, given fields) fields {
	var copied fields
	if data, err := json.Marshal(given); err == nil && json.Unmarshal(data, &copied) == nil { // it came from JSON
		merge(defaults, copied)
	}
	return defaults
}
