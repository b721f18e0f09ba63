package meshagent

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// Config holds the mesh's keys of an agent's config file.
type Config struct {
	// Labels holds the workload's labels, which policies select on; use `{}` if it has none. It cannot be combined with
	// LabelsFile. Default: none; without Labels or LabelsFile, no policies are served.
	Labels map[string]string `json:"labels,omitempty"`
	// LabelsFile is a file with the workload's labels, in the format in which the downward API writes metadata.labels:
	// one KEY="VALUE" per line. It is read every 2s, and a change applies once it has been read twice. Anyone who can
	// write it can change which policies apply. Default: none.
	LabelsFile string `json:"labelsFile,omitempty"`
	// Gateway names the Gateway whose proxy this workload is, for policies with targetRefs. It requires Labels or
	// LabelsFile. Default: the Gateway that the labels name, if any.
	Gateway *GatewayConfig `json:"gateway,omitempty"`
	// DenialsNamePolicies makes ext_authz responses reveal to a denied client which policy denied it. Default: false.
	DenialsNamePolicies bool `json:"denialsNamePolicies,omitempty"`
}

// GatewayConfig identifies the gateway or waypoint that a workload implements.
type GatewayConfig struct {
	// Name is the name of the Gateway object, in the workload's namespace. Required.
	Name string `json:"name"`
	// Class is the name of its GatewayClass, for policies in the root namespace that target a class. Default: none;
	// such policies do not apply.
	Class string `json:"class,omitempty"`
	// Waypoint marks the gateway as a waypoint. Policies then apply if they target it, its class or one of its
	// services, and never by its labels. Default: false.
	Waypoint bool `json:"waypoint,omitempty"`
	// Services lists the services that a waypoint serves. Default: any in its own namespace if it has a waypoint's
	// labels, otherwise none.
	Services []GatewayServiceConfig `json:"services,omitempty"`
}

// GatewayServiceConfig is a service that a waypoint serves.
type GatewayServiceConfig struct {
	// Group is the object's API group, such as networking.istio.io. Default: empty, the group of Service.
	Group string `json:"group,omitempty"`
	// Kind is the object's kind, such as Service or ServiceEntry. Required.
	Kind string `json:"kind"`
	// Namespace is the object's namespace. Default: the workload's namespace.
	Namespace string `json:"namespace,omitempty"`
	// Name is the object's name. Required.
	Name string `json:"name"`
}

// suffixPolicies ends the name of a file with a workload's cached policies.
const suffixPolicies = ".policies"

// policyDir, in a node agent's state directory, has one file per pod with its last accepted policies.
const policyDir = "policies"

// Uses implements agent.ExtensionConfig.
func (c *Config) Uses(of *agent.Config) agent.KeyUses {
	const entry = "a workload has the labels of its WorkloadEntry"
	uses := agent.KeyUses{
		SidecarOnly: []agent.ModeKey{
			{Name: "labels", Set: c.Labels != nil, WhyNotOnMachine: entry},
			{Name: "labelsFile", Set: c.LabelsFile != "", WhyNotOnMachine: entry},
			{Name: "gateway", Set: c.Gateway != nil, WhyNotOnMachine: entry},
		},
		Inputs:         []agent.Input{{Key: "labelsFile", Path: &c.LabelsFile}},
		BundleSuffixes: []string{suffixPolicies},
		NodeDirs:       []string{policyDir},
	}
	if of.Node != nil {
		uses.Private = []*string{&of.Node.CaptureInstaller}
	}
	return uses
}

// Parse implements agent.ExtensionConfig.
func (c *Config) Parse(s *agent.Settings) (agent.Opener, error) {
	w, err := c.workload(s.ID())
	return settings{Config: *c, sidecar: w}.open, err
}

// SkipUnreadable implements agent.ExtensionConfig. The rest of the config is checked with empty labels.
func (c *Config) SkipUnreadable(check *config.Check) bool {
	if c.LabelsFile == "" {
		return false
	}
	check.Host("labelsFile", func() error { _, err := ReadLabels(c.LabelsFile); return err })
	c.LabelsFile = ""
	c.Labels = map[string]string{}
	return true
}

// workload returns the sidecar's workload, which policies select on. Without labels or labelsFile it returns nil, and
// no policies are served, because a workload with unknown labels would escape the policies that select it.
func (c *Config) workload(id trust.ID) (*policy.Workload, error) {
	if c.Labels == nil && c.LabelsFile == "" {
		if c.Gateway != nil {
			return nil, errors.New("gateway requires labels or labelsFile; use `labels: {}` if the workload has no labels")
		}
		return nil, nil
	}
	if c.Labels != nil && c.LabelsFile != "" {
		return nil, errors.New("labels and labelsFile are both set; set one")
	}
	host, _ := os.Hostname() // usually the pod's name
	w, err := WorkloadOf(id, host)
	if err != nil {
		return nil, fmt.Errorf("labels: %w", err)
	}
	w.Labels = c.Labels
	err = CheckLabels(c.Labels)
	if err != nil {
		return nil, fmt.Errorf("labels: %w", err)
	}
	if c.LabelsFile != "" {
		w.Labels, err = ReadLabels(c.LabelsFile)
		if err != nil {
			return nil, fmt.Errorf("labelsFile: %w", err)
		}
	}
	if g := c.Gateway; g != nil {
		made := policy.Gateway{Name: g.Name, Class: g.Class, Waypoint: g.Waypoint}
		for _, x := range g.Services {
			x.Namespace = cmp.Or(x.Namespace, w.Namespace)
			made.Services = append(made.Services, policy.TargetRef{
				Group: x.Group, Kind: x.Kind, Namespace: x.Namespace, Name: x.Name,
			})
		}
		w.Gateway, err = GatewayOf(made)
		if err != nil {
			return nil, fmt.Errorf("gateway: %w", err)
		}
	}
	return &w, nil
}
