package policy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/admin"
	"github.com/chancery-project/chancery/cmd/chancery/policy/source/kube"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// patience is how long a server may take.
const patience = 30 * time.Second

// defaultDomain is the trust domain where nothing says another.
const defaultDomain = "cluster.local"

// The sources that are no files. What is there counts already, whether it is valid or not.
const (
	theServer  = "the server"
	theCluster = "the cluster"
)

// SourceFlags name where policies and workloads are.
type SourceFlags struct {
	Files      []string
	Kubeconfig string
	Server     admin.Flags

	MeshConfig, TrustDomain, RootNamespace, Compat string
	Aliases                                        []string

	// AllowEmpty takes files without any policy; else that is an error, as a mistyped name would look like policies that are as they should be.
	AllowEmpty bool

	// Base is what counts for all policies where no flag says otherwise; nil: the defaults.
	Base *policy.Mesh
}

// Add adds the flags to a command.
func (f *SourceFlags) Add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&f.Files, "file", "f", nil,
		"YAML file or directory with policies and workloads (repeatable)")
	AddAllowEmpty(cmd, &f.AllowEmpty)
	f.AddMesh(cmd)
	cmd.Flags().StringVar(&f.Kubeconfig, "kubeconfig", "",
		"also read policies and pods from the cluster of this kubeconfig")
	f.Server.Add(cmd)
}

// AddAllowEmpty adds the flag that takes files without any policy.
func AddAllowEmpty(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "allow-empty", false, "accept files that contain no policy")
}

// AddMesh adds those that say what counts for all policies.
func (f *SourceFlags) AddMesh(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.MeshConfig, "mesh-config", "",
		"Istio mesh config (YAML), for providers, path normalization, trust domain and aliases, and the root "+
			"namespace")
	cmd.Flags().StringVar(&f.TrustDomain, "trust-domain", "",
		"local trust domain (default: from the mesh config or the server, else "+defaultDomain+")")
	cmd.Flags().StringArrayVar(&f.Aliases, "trust-domain-alias", nil,
		"another trust domain whose identities are treated as local (repeatable)")
	cmd.Flags().StringVar(&f.RootNamespace, "root-namespace", "",
		"namespace whose policies apply mesh-wide (default: from the mesh config or the server, else "+
			"istio-system)")
	cmd.Flags().StringVar(&f.Compat, "compat", "", "\"istio\" to match Istio's behavior where it fails open")
}

// Given reports whether any source is named.
func (f *SourceFlags) Given() bool {
	return len(f.Files) > 0 || f.Kubeconfig != "" || f.Server.Config != "" || f.Server.Socket != ""
}

// Load reads all that the flags name.
func (f *SourceFlags) Load(ctx context.Context) (*World, error) {
	if !f.Given() {
		return nil, errors.New(
			"no policies given; use -f with files or directories, --kubeconfig with a cluster, or -c or --admin " +
				"with a running server")
	}
	w := &World{}
	if f.Base != nil {
		w.Mesh = *f.Base
		w.Mesh.TrustDomains = slices.Clone(w.Mesh.TrustDomains)
	}
	var exported *chanceryv1.ExportPoliciesResponse
	if f.Server.Config != "" || f.Server.Socket != "" {
		err := f.Server.Call(ctx, patience, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
			exported, err = c.ExportPolicies(ctx, &chanceryv1.ExportPoliciesRequest{})
			return err
		})
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(exported.GetMesh(), &w.Mesh); err != nil {
			return nil, fmt.Errorf("server response: mesh: %w", err)
		}
	}
	if err := f.mesh(w); err != nil {
		return nil, err
	}
	for _, name := range f.Files {
		if err := w.Read(name, Everything); err != nil {
			return nil, err
		}
	}
	if f.Kubeconfig != "" {
		c, err := kube.List(ctx, f.Kubeconfig)
		if err != nil {
			return nil, err
		}
		for _, o := range c.Policies {
			w.object(o, theCluster)
		}
		for _, o := range c.Pods {
			w.pod(o)
		}
	}
	if exported != nil {
		if err := w.export(exported); err != nil {
			return nil, err
		}
	}
	w.Workloads = workloads.Join(w.Workloads)
	if f.Kubeconfig == "" && exported == nil && !f.AllowEmpty { // a cluster or server without any is an answer
		return w, w.Empty(f.Files)
	}
	return w, nil
}

// mesh settles what counts for all policies: the flags before the mesh config, that before the server, and that before the defaults.
func (f *SourceFlags) mesh(w *World) error {
	if f.MeshConfig != "" {
		if err := w.meshConfig(f.MeshConfig); err != nil {
			return err
		}
	}
	return w.settle(f.TrustDomain, f.Aliases, f.RootNamespace, f.Compat)
}

// settle puts what was said beside the mesh config into the mesh, and the defaults.
func (w *World) settle(domain string, aliases []string, root, compat string) error {
	switch {
	case domain != "" && len(w.Mesh.TrustDomains) > 0:
		w.Mesh.TrustDomains[0] = domain
	case domain != "":
		w.Mesh.TrustDomains = []string{domain}
	case len(w.Mesh.TrustDomains) == 0:
		w.Mesh.TrustDomains = []string{defaultDomain}
	}
	w.Mesh.TrustDomains = append(w.Mesh.TrustDomains, aliases...)
	for _, d := range w.Mesh.TrustDomains {
		if _, err := trust.ParseDomain(d); err != nil {
			return err
		}
	}
	if root != "" {
		if len(validation.IsDNS1123Label(root)) > 0 {
			return fmt.Errorf("root namespace %q is not a valid namespace name, such as %s",
				root, istio.DefaultRootNamespace)
		}
		w.Mesh.RootNamespace = root
	}
	if w.Mesh.RootNamespace == "" {
		w.Mesh.RootNamespace = istio.DefaultRootNamespace
	}
	if compat != "" && compat != policy.CompatIstio {
		return fmt.Errorf("invalid --compat %q; the only value is istio", compat)
	}
	if compat != "" {
		w.Mesh.Compat = compat
	}
	if w.Mesh.Paths == "" {
		w.Mesh.Paths = policy.PathBase
	}
	return nil
}

// object takes one of a cluster or server, unless a file has it: what is in files is as if it had been applied.
func (w *World) object(data []byte, source string) {
	o := istio.Options{RootNamespace: w.Mesh.RootNamespace}.ParseJSON(data, source)
	if file, has := w.first[o.Ref]; has && file != source {
		w.Notes = append(w.Notes, fmt.Sprintf("%s from %s overrides the one from %s", o.Ref, file, source))
		return
	}
	w.policy(o)
}

// pod takes a pod of a cluster. One that has ended is no workload.
func (w *World) pod(data []byte) {
	var p struct {
		Status struct {
			Phase string `json:"phase"`
		} `json:"status"`
	}
	d := yamldoc.Document{Item: -1, APIVersion: "v1", Kind: "Pod", JSON: data}
	if err := json.Unmarshal(data, &p); err == nil && (p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed") {
		return
	}
	one, err := workloads.Read(d, theCluster, "default")
	if err != nil {
		w.Wrong = append(w.Wrong, Wrong{theCluster, err.Error()})
		return
	}
	one.Source = theCluster
	w.Workloads = append(w.Workloads, one)
}

func (w *World) export(e *chanceryv1.ExportPoliciesResponse) error {
	for _, o := range e.GetObjects() {
		w.object(o, theServer)
	}
	for i, data := range e.GetWorkloads() {
		var one policy.Workload
		if err := json.Unmarshal(data, &one); err != nil {
			return fmt.Errorf("server response: workloads[%d]: %w", i, err)
		}
		w.Workloads = append(w.Workloads, workloads.OfPod(one, theServer))
	}
	return nil
}
