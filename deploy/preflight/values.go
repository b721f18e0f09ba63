package preflight

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/strvals"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// Values are the chart values that the checks depend on.
type Values struct {
	utf16Files []string // the files of values that are in UTF-16

	TrustDomain, StateNamespace, RestoreFrom string
	OpenShift                                any // true, false or "auto"

	Force             string // the token with which the user accepts the removal of features in use
	ProtectNamespaces bool

	Cluster struct {
		Name, Issuer, TokenReview, MaxOutage string
		NodeAgents                           []string
	}
	RemoteClusters []struct{ Name, Issuer string }
	Backup         ownNamespace
	Agent          struct {
		ownNamespace
		KubeletDir, PriorityClassName string
		NodeSelector                  map[string]string
		Tolerations                   []corev1.Toleration
		Affinity                      *corev1.Affinity
		Brokers                       []string
		Config                        fields
	}
	Server struct {
		Enabled                          bool
		Replicas                         int
		CacertsSecret, PriorityClassName string
		PreviousCacertsSecret            string
		NodeSelector                     map[string]string
		Storage                          struct {
			Size, ClassName string
		}
		ExternalService struct{ Type string }
		Config          fields
	}
	Mesh struct {
		Enabled, InstallCRDs bool
		Passthrough          any // a bool, or "auto"
		Config               fields
		Injection            struct {
			Enabled bool
			Capture string
		}
	}
	Policy struct {
		Enabled       bool
		Webhook       any // true, false or "auto"
		RootNamespace string
	}
	Admin, Naming struct{ Enabled bool }
	JWT, DNSNames struct {
		Enabled bool
		Config  fields
	}
	CertManager struct {
		Enabled              bool
		Cluster, MaxDuration string
		Quota                int
		Grants               []any
	}
	Restarts struct {
		Enabled    bool
		Namespaces []any
	}
	Linkerd struct {
		Enabled, InstallCRDs, Proxies bool
		Config                        fields
	}
	SPIRE struct {
		CSIDriver, SocketNames bool
		ClusterSPIFFEIDs       struct{ Enabled, InstallCRD bool }
	}
	Kuma  struct{ InstallCRDs bool }
	Istio struct {
		Enabled                                    bool
		Namespace, ZtunnelNamespace, TokenAudience string
	}
	NetworkPolicy struct {
		Enabled     bool
		EgressPorts []int
	}
}

// ownNamespace is a component that has a namespace to itself.
type ownNamespace struct {
	Enabled, CreateNamespace bool
	Namespace                string
}

// secrets returns a pair {key of the chart value, name of the Secret} for each value that may name a Secret. The name
// is empty if the value is not set.
func (v *Values) secrets() [][2]string {
	return [][2]string{
		{"restoreFrom", v.RestoreFrom}, {"server.cacertsSecret", v.Server.CacertsSecret},
		{"server.previousCacertsSecret", v.Server.PreviousCacertsSecret},
	}
}

// injects reports whether the chart has the webhook that injects proxies.
func (v *Values) injects() bool { return v.Mesh.Enabled && v.Mesh.Injection.Enabled }

// issuesCertificates reports whether the chart has the objects of the issuer for cert-manager. It repeats the chart's
// template chancery.certManager.
func (v *Values) issuesCertificates() bool {
	group, present := v.serverConfig()["certManager"].(fields)
	cluster, _ := group["cluster"].(string)
	return present && group["enabled"] != false && (cluster == "" || cluster == v.Cluster.Name)
}

// validates reports whether the chart has the policy webhook. It repeats the chart's template chancery.webhook.
func (v *Values) validates() bool {
	policy, _ := v.Server.Config["policy"].(map[string]any)
	_, listsClusters := policy["clusters"]
	warns := (v.Agent.Enabled || v.Restarts.Enabled) && !listsClusters
	auto := v.Policy.Webhook == "auto" && (warns || v.Mesh.Enabled || v.Kuma.InstallCRDs)
	return v.Server.Enabled && v.Policy.Enabled && (v.Policy.Webhook == true || auto || v.Linkerd.Enabled)
}

// defaults repeats the chart's values.yaml, with which a test compares it.
const defaults = `
trustDomain: cluster.local
stateNamespace: chancery-state
protectNamespaces: true
openshift: auto
cluster: {name: Kubernetes, tokenReview: fallback, nodeAgents: []}
remoteClusters: []
backup: {enabled: true, createNamespace: true, namespace: chancery-backups}
agent:
  enabled: true
  createNamespace: true
  namespace: chancery-agents
  kubeletDir: /var/lib/kubelet
  priorityClassName: system-node-critical
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  affinity: {}
  brokers: []
  config: {}
server:
  config: {}
  enabled: true
  replicas: 3
  storage: {size: 10Gi}
  priorityClassName: system-cluster-critical
  nodeSelector: {kubernetes.io/os: linux}
admin: {enabled: true}
naming: {enabled: true}
jwt: {config: {}}
dnsNames: {config: {}}
certManager: {grants: []}
restarts: {namespaces: []}
linkerd: {proxies: true, config: {}}
mesh: {passthrough: auto, config: {}, injection: {enabled: true, capture: node}}
policy: {enabled: true, webhook: auto}
istio: {namespace: istio-system}
networkPolicy: {enabled: true, egressPorts: [443, 6443, 8443]}
`

// Sources are the arguments of Helm's flags -f, --set and --set-string.
type Sources struct {
	Files, Set, SetString []string
	Stdin                 io.Reader // for the file "-"
}

// Load merges the sources over the chart's defaults in Helm's order, and checks them against the chart's schema.
func (s Sources) Load() (v Values, err error) {
	given := fields{}
	for _, file := range s.Files {
		layer, isUTF16, err := s.read(file)
		if isUTF16 {
			v.utf16Files = append(v.utf16Files, file)
		}
		if err != nil {
			return v, fmt.Errorf("reading values %s: %w", file, err)
		}
		merge(given, layer)
	}
	for _, assignments := range s.Set {
		if err := strvals.ParseInto(assignments, given); err != nil {
			return v, fmt.Errorf("--set: %w", err)
		}
	}
	for _, assignments := range s.SetString {
		if err := strvals.ParseIntoString(assignments, given); err != nil {
			return v, fmt.Errorf("--set-string: %w", err)
		}
	}
	merged, err := parseValues([]byte(defaults))
	if err != nil {
		return v, err
	}
	merge(merged, given)
	if err := checkEmpty(merged); err != nil {
		return v, err
	}
	dropNulls(merged)
	if err := checkSchema(merged); err != nil {
		return v, err
	}
	data, err := json.Marshal(merged)
	if err != nil {
		return v, err
	}
	// The chart's templates fall back on these settings when their keys are deleted. Unmarshal overwrites the ones that
	// are present.
	v.Backup = ownNamespace{true, true, "chancery-backups"}
	v.Mesh.Injection.Enabled = true
	v.Admin.Enabled = true
	v.Linkerd.Proxies = true
	err = json.Unmarshal(data, &v)
	return v, err
}

func (s Sources) read(file string) (_ fields, isUTF16 bool, _ error) {
	data, err := infile.ReadOrStdin(file, s.Stdin, yamldoc.MaxFile)
	if err != nil {
		return nil, false, err
	}
	values, err := parseValues(data)
	return values, bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff")), err
}

// parseValues merges the documents of a file, as Helm 4 does.
func parseValues(data []byte) (fields, error) {
	documents, err := yamldoc.Values(data)
	if err != nil {
		return nil, err
	}
	values := fields{}
	for _, document := range documents {
		var layer fields
		if json.Unmarshal(document, &layer) != nil {
			return nil, errors.New("expected a map of chart values")
		}
		merge(values, layer)
	}
	return values, nil
}

// merge copies from into into. Where both have a map under a key, it merges those maps. Any other value is replaced.
func merge(into, from fields) {
	for key, value := range from {
		old, wasMap := into[key].(fields)
		if update, isMap := value.(fields); wasMap && isMap {
			merge(old, update)
		} else {
			into[key] = value
		}
	}
}

// indispensable lists the values without which the chart does not render, or renders objects that cannot work. A test
// compares it with what Helm does for each value.
var indispensable = []string{
	"trustDomain", "cluster", "naming", "policy", "policy.writeStatus", "networkPolicy", "server", "server.replicas",
	"server.storage", "server.storage.size", "agent",
}

// checkEmpty rejects an indispensable value that is null, as a key is when all its entries are commented out.
func checkEmpty(values fields) error {
	paths := indispensable
	if agent, _ := values["agent"].(fields); agent["enabled"] == true {
		paths = append(slices.Clip(paths), "agent.kubeletDir")
	}
	for _, path := range paths {
		var value any = values
		present := true
		for key := range strings.SplitSeq(path, ".") {
			group, _ := value.(fields)
			value, present = group[key]
		}
		if present && value == nil {
			return fmt.Errorf("the value %s is empty, so Helm deletes its default, which the chart needs; remove the "+
				"key, or give it a value", path)
		}
	}
	return nil
}

// dropNulls removes the keys that were set to null, which is how Helm deletes a default.
func dropNulls(values fields) {
	for key, value := range values {
		if group, ok := value.(fields); ok {
			dropNulls(group)
		} else if value == nil {
			delete(values, key)
		}
	}
}

// Check rejects names that cannot be part of a request's path, and combinations of values that the chart refuses.
func (i *Install) Check() error {
	v := &i.Values
	namespaces := [][2]string{{"--namespace", i.Namespace}, {"stateNamespace", v.StateNamespace}}
	if v.Agent.Enabled {
		namespaces = append(namespaces, [2]string{"agent.namespace", v.Agent.Namespace})
	}
	if v.Backup.Enabled {
		namespaces = append(namespaces, [2]string{"backup.namespace", v.Backup.Namespace})
	}
	if v.Istio.Enabled {
		namespaces = append(namespaces, [2]string{"istio.namespace", v.Istio.Namespace})
	}
	for _, n := range namespaces {
		if problems := validation.IsDNS1123Label(n[1]); len(problems) > 0 {
			return fmt.Errorf("%s: %.80q is not a valid namespace name", n[0], n[1])
		}
	}
	for _, s := range v.secrets() {
		if s[1] != "" && len(validation.IsDNS1123Subdomain(s[1])) > 0 {
			return fmt.Errorf("%s: %.80q is not a valid Secret name", s[0], s[1])
		}
	}
	others := []string{i.Namespace, v.Agent.Namespace, v.StateNamespace}
	switch {
	case v.injects() && !(v.Agent.Enabled && v.Policy.Enabled):
		return errors.New("mesh.injection.enabled needs agent.enabled and policy.enabled")
	case v.Linkerd.Enabled && !v.Policy.Enabled:
		return errors.New("linkerd.enabled needs policy.enabled")
	case slices.Contains(others[:2], v.StateNamespace): // the release's and the agents' namespaces
		return errors.New("stateNamespace must differ from the release's namespace and from agent.namespace")
	case v.Backup.Enabled && slices.Contains(others, v.Backup.Namespace):
		return errors.New(
			"backup.namespace must differ from the release's namespace, stateNamespace and agent.namespace")
	}
	return nil
}
