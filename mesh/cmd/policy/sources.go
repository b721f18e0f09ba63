package policy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/server/adminflags"
)

// serverTimeout limits a call to the server.
const serverTimeout = 30 * time.Second

// defaultDomain is the default trust domain.
const defaultDomain = "cluster.local"

// Sources other than files. Their objects are already in effect, valid or not.
const (
	sourceServer  = "the server"
	sourceCluster = "the cluster"
)

// SourceFlags holds the flags that say where to read policies and workloads.
type SourceFlags struct {
	Files      []string
	Kubeconfig string
	Server     adminflags.Flags

	MeshConfig, TrustDomain, RootNamespace, Compat string
	Aliases                                        []string

	// AllowEmpty accepts files without any policy. By default that is an error, so that a mistyped path does not pass.
	AllowEmpty bool

	// AllowIncomplete accepts a cluster or server that could not be read in full, with a note.
	AllowIncomplete bool

	// Base holds the mesh settings that flags override; nil means the defaults.
	Base *policy.Mesh

	// DefaultNamespace and LinkerdConfig override the server's settings.
	DefaultNamespace, LinkerdConfig string

	cluster    string // --cluster: which of the server's clusters to use
	kumaConfig string
	checking   bool // the command is check, which also reads the objects that are not policies
	shared     *shared
}

// shared is common to all worlds that one command loads, even from copies of its flags.
type shared struct {
	stdin     *input
	server    *adminflags.Flags // as given
	namespace string            // the running server's default namespace
	linkerd   *linkerd.Settings // the running server's settings for Linkerd
	config    *serverConfig     // once it was read
	worlds    []*World          // those loaded so far; diff loads two
}

// Add adds the flags to a command.
func (f *SourceFlags) Add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&f.Files, "file", "f", nil,
		"YAML file or directory with policies and workloads; - is standard input (repeatable)")
	cmd.Flags().StringVar(&f.DefaultNamespace, "default-namespace", "",
		"namespace of objects that name none (default: the server's, else default)")
	cmd.Flags().StringVar(&f.LinkerdConfig, "linkerd-config", "",
		"YAML file with the policy keys of a server's linkerd group (default: the server's)")
	f.shared = &shared{stdin: &input{cmd: cmd}, server: &f.Server}
	addAllowEmpty(cmd, &f.AllowEmpty)
	cmd.Flags().BoolVar(&f.AllowIncomplete, "allow-incomplete", false,
		"answer even if part of the input cannot be read or evaluated")
	cmd.Flags().StringVar(&f.Kubeconfig, "kubeconfig", "",
		"also read policies and pods from the cluster of this kubeconfig")
	cmd.Flags().StringVar(&f.cluster, "cluster", "",
		"use the server's policies and workloads of this cluster, if it has several")
	f.Server.Add(cmd)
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
	cmd.Flags().StringVar(&f.Compat, "compat", "", "\"istio\" to match the spellings of a request as Istio 1.32 does")
}

// hasServer reports whether a running server is a source.
func (f *SourceFlags) hasServer() bool { return f.Server.Config != "" || f.Server.Socket != "" }

// Load reads the files, then the cluster, then the server. Of two objects with the same name, the first is used.
func (f *SourceFlags) Load(ctx context.Context) (*World, error) {
	if len(f.Files) == 0 && f.Kubeconfig == "" && !f.hasServer() {
		return nil, errors.New(
			"no policies given; use -f with files or directories, --kubeconfig with a cluster, or -c or --admin " +
				"with a running server")
	}
	all := cmp.Or(f.shared, &shared{server: &f.Server})
	w := &World{stdin: all.stdin, registry: registryObjects{wanted: f.checking}}
	exported, err := f.settings(ctx, w, all)
	if err != nil {
		return nil, err
	}
	for _, name := range f.Files {
		if err := w.Read(name, Everything); err != nil {
			return nil, err
		}
	}
	if f.Kubeconfig != "" {
		if err := w.cluster(ctx, f.Kubeconfig); err != nil {
			return nil, err
		}
	}
	if exported != nil {
		if err := w.export(exported); err != nil {
			return nil, err
		}
		if len(exported.GetWorkloads()) >= parse.MaxExportedPods && f.Kubeconfig == "" {
			w.gaps = append(w.gaps, fmt.Sprintf("the server lists at most %d pods besides those of its agents, so "+
				"workloads may be missing; add --kubeconfig", parse.MaxExportedPods))
		}
	}
	if len(w.gaps) > 0 && !f.AllowIncomplete {
		return nil, fmt.Errorf("%s; --allow-incomplete accepts that", w.gaps[0])
	}
	w.Notes = append(w.Notes, w.gaps...)
	// The pods of a workload are kept apart if they differ in a label that a policy mentions. A diff evaluates each
	// side's workloads under both sides' policies, so the labels of all worlds count for each.
	all.worlds = append(all.worlds, w)
	var volatile []string
	for _, one := range all.worlds {
		volatile = append(volatile, one.volatile...)
	}
	for _, one := range all.worlds {
		one.resolve(volatile)
	}
	if f.Kubeconfig == "" && exported == nil && !f.AllowEmpty { // a cluster or server may have no policies
		return w, w.Empty(f.Files)
	}
	return w, nil
}

// loadValid is like Load, but fails if a file has an invalid object, whose absence would make a result misleading.
func (f *SourceFlags) loadValid(ctx context.Context) (*World, error) {
	w, err := f.Load(ctx)
	if err != nil {
		return nil, err
	}
	return w, w.Invalid()
}

// settings resolves the world's settings, and returns the server's export if a server is a source.
func (f *SourceFlags) settings(
	ctx context.Context, w *World, all *shared,
) (exported *chanceryv1.ExportPoliciesResponse, err error) {
	if f.Base != nil {
		w.Mesh = *f.Base
		w.Mesh.TrustDomains = slices.Clone(w.Mesh.TrustDomains)
	}
	if f.hasServer() {
		exported, err = w.fetchFromReplicas(ctx, &f.Server, f.cluster)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(exported.GetMesh(), &w.Mesh); err != nil {
			return nil, fmt.Errorf("server response: mesh: %w", err)
		}
		all.namespace = exported.GetDefaultNamespace()
		if data := exported.GetLinkerd(); len(data) > 0 {
			if err := json.Unmarshal(data, &all.linkerd); err != nil {
				return nil, fmt.Errorf("server response: linkerd: %w", err)
			}
		}
	}
	w.Linkerd = all.linkerd
	config, err := all.serverConfig(ctx)
	if err != nil {
		return nil, err
	}
	if config != nil {
		if err := w.serverConfig(config); err != nil {
			return nil, err
		}
	}
	if err := w.kumaSettings(f.kumaConfig, config); err != nil {
		return nil, err
	}
	if f.LinkerdConfig != "" {
		if err := w.linkerdConfig(f.LinkerdConfig); err != nil {
			return nil, err
		}
	}
	if err := w.setNamespace(cmp.Or(f.DefaultNamespace, all.namespace)); err != nil {
		return nil, err
	}
	// In order of precedence, the mesh settings come from flags, the mesh config, the server and defaults.
	if f.MeshConfig != "" {
		if err := w.meshConfig(f.MeshConfig); err != nil {
			return nil, err
		}
	}
	return exported, w.completeMesh(f.TrustDomain, f.Aliases, f.RootNamespace, f.Compat)
}

// cluster adds the policies, pods and Services of a cluster.
func (w *World) cluster(ctx context.Context, kubeconfig string) error {
	c, err := listCluster(ctx, kubeconfig)
	if err != nil {
		return err
	}
	for _, o := range c.Policies {
		w.object(w.Parser(), o, sourceCluster)
	}
	for _, o := range c.Pods {
		w.pod(o)
	}
	for _, o := range c.Services {
		if parse.KnownJSON(o) { // a Namespace with a default policy
			w.object(w.Parser(), o, sourceCluster)
		}
		var head struct{ APIVersion, Kind string }
		if err = json.Unmarshal(o, &head); err == nil {
			_, err = w.services.Add(yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: o}, "")
		}
		if err != nil {
			return fmt.Errorf("a %s of the cluster: %w", head.Kind, err)
		}
	}
	w.kumaOfCluster(slices.Concat(c.Kuma, c.Services))
	if w.registry.wanted {
		w.registryOfCluster(slices.Concat(c.Rules, c.Services))
		w.Notes = append(w.Notes, c.RuleNotes...)
	}
	w.gaps = append(w.gaps, c.Notes...)
	w.Notes = append(w.Notes, c.KumaNotes...)
	return nil
}

// object adds an object from a cluster or server, unless a file overrides it.
func (w *World) object(p parse.Parser, data []byte, source string) {
	o := p.ParseJSON(data, source)
	switch first, has := w.first[o.Ref]; {
	case has && first == source:
		w.Notes = append(w.Notes, fmt.Sprintf("%s is in several sources of %s; the first is used", o.Ref, source))
	case has:
		w.Notes = append(w.Notes, fmt.Sprintf("%s from %s overrides the one from %s", o.Ref, first, source))
	default:
		w.mentions(data)
		w.policy(o)
	}
}

func terminated(pod yamldoc.Document) bool {
	var p struct {
		Status struct {
			Phase string `json:"phase"`
		} `json:"status"`
	}
	return pod.DecodePart(&p) == nil && (p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed")
}

// pod adds a cluster's pod as a workload, unless it has terminated.
func (w *World) pod(data []byte) {
	d := yamldoc.Document{Item: -1, APIVersion: "v1", Kind: "Pod", JSON: data}
	if terminated(d) {
		return
	}
	one, err := workloads.Read(d, sourceCluster, "default")
	if err != nil {
		w.Wrong = append(w.Wrong, Wrong{sourceCluster, err.Error()})
		return
	}
	one.Source = sourceCluster
	w.reviewVolumes(d, one)
	w.Workloads = append(w.Workloads, one)
}
