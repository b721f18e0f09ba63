package policy

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/compare"
	"github.com/chancery-project/chancery/policy/explain"
)

// diffJSON is the result of `policy diff`, and its JSON output. Fields may be added but never changed.
type diffJSON struct {
	Workloads int `json:"workloads"`
	Unchanged int `json:"unchanged"` // workloads whose policies are identical
	Pairs     int `json:"pairs"`     // port and peer pairs
	Tried     int `json:"tried"`
	// The changed requests, and the pairs that they belong to, by new outcome.
	NewlyDenied  countJSON `json:"newlyDenied"`
	NewlyAllowed countJSON `json:"newlyAllowed"`
	NowAsked     countJSON `json:"nowAsked"` // now decided by a CUSTOM provider
	// Changes holds the first 10,000, at most 100 per pair. Omitted counts the rest.
	Changes []changeJSON `json:"changes"`
	Omitted int          `json:"omitted,omitempty"`
	// Incomplete lists workloads whose search reached --max-steps.
	Incomplete []string `json:"incomplete,omitempty"`
	// Unattached lists policies that select no known workload, and so were not compared.
	Unattached []string `json:"unattached,omitempty"`
	Notes      []string `json:"notes,omitempty"`
	// External is set if a side has Kuma's objects.
	External *externalDiff `json:"externalServices,omitempty"`
}

type countJSON struct {
	Requests int `json:"requests"`
	Pairs    int `json:"pairs"`
}

type changeJSON struct {
	Result   string          `json:"result"`            // newly denied, newly allowed, now asked
	To       string          `json:"to"`                // NAMESPACE/NAME:PORT
	Service  string          `json:"service,omitempty"` // of a waypoint
	From     string          `json:"from"`
	Protocol string          `json:"protocol"`
	Request  string          `json:"request"`
	Old      policy.Decision `json:"old"`
	New      policy.Decision `json:"new"`
	// OldLabels and NewLabels are Linkerd's metric labels, where a port policy took part in the decision.
	OldLabels map[string]string `json:"oldLabels,omitempty"`
	NewLabels map[string]string `json:"newLabels,omitempty"`
}

func changeOf(c *compare.Change) changeJSON {
	out := changeJSON{Result: results[c.New.Outcome], To: fmt.Sprintf("%s:%d", c.Workload, c.Port),
		Service: c.Service, From: assert.Plaintext, Protocol: string(c.Capability),
		Request: strings.TrimSpace(c.Probe.Connection()),
		Old:     c.Old, New: c.New, OldLabels: explain.Labels(c.Old.Scope), NewLabels: explain.Labels(c.New.Scope)}
	if c.Capability == policy.HTTP {
		out.Request = c.Probe.String()
	}
	switch {
	case !c.Peer.IsZero():
		out.From = c.Peer.String()
	case c.DNS != "":
		out.From = c.DNS
	case c.TLS:
		out.From = "TLS without a certificate"
	}
	return out
}

// results names a change by its new outcome.
var results = map[policy.Outcome]string{policy.Denied: "newly denied", policy.Allowed: "newly allowed",
	policy.NeedsExternal: "now asked"}
