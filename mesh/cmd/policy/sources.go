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

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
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

// shared is common to all Inputs that one command loads, even from copies of its flags.
type shared struct {
	stdin     *standardInput
	server    *adminflags.Flags // as given
	namespace string            // the running server's default namespace
	linkerd   *linkerd.Settings // the running server's settings for Linkerd
	config    *serverConfig     // once it was read
	inputs    []*Input          // those loaded so far; diff loads two
}

// Add adds the flags to a command.
func (f *SourceFlags) Add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&f.Files, "file", "f", nil,
		"YAML file or directory with policies and workloads; - is standard input (repeatable)")
	cmd.Flags().StringVar(&f.DefaultNamespace, "default-namespace", "",
		"namespace of objects that name none (default: the server's, else default)")
	cmd.Flags().StringVar(&f.LinkerdConfig, "linkerd-config", "",
		"YAML file with the policy keys of a server's linkerd group (default: the server's)")
	f.shared = &shared{stdin: &standardInput{cmd: cmd}, server: &f.Server}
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
func (f *SourceFlags) Load(ctx context.Context) (*Input, error) {
	if len(f.Files) == 0 && f.Kubeconfig == "" && !f.hasServer() {
		return nil, errors.New(
			"no policies given; use -f with files or directories, --kubeconfig with a cluster, or -c or --admin " +
				"with a running server")
	}
	all := cmp.Or(f.shared, &shared{server: &f.Server})
	in := newInput(all.stdin, f.checking)
	exported, err := f.settings(ctx, in, all)
	if err != nil {
		return nil, err
	}
	for _, name := range f.Files {
		if err := in.Read(name, Everything); err != nil {
			return nil, err
		}
	}
	if f.Kubeconfig != "" {
		if err := in.addCluster(ctx, f.Kubeconfig); err != nil {
			return nil, err
		}
	}
	if exported != nil {
		if err := in.addExport(exported); err != nil {
			return nil, err
		}
		if len(exported.GetWorkloads()) >= parse.MaxExportedPods && f.Kubeconfig == "" {
			in.remarks.gaps = append(in.remarks.gaps,
				fmt.Sprintf("the server lists at most %d pods besides those of its agents, so "+
					"workloads may be missing; add --kubeconfig", parse.MaxExportedPods))
		}
	}
	if len(in.remarks.gaps) > 0 && !f.AllowIncomplete {
		return nil, fmt.Errorf("%s; --allow-incomplete accepts that", in.remarks.gaps[0])
	}
	in.remarks.notes = append(in.remarks.notes, in.remarks.gaps...)
	// The pods of a workload are kept apart if they differ in a label that a policy mentions. A diff evaluates each
	// side's workloads under both sides' policies, so the labels of all Inputs count for each.
	all.inputs = append(all.inputs, in)
	var volatile []string
	for _, one := range all.inputs {
		volatile = append(volatile, one.policies.volatile...)
	}
	for _, one := range all.inputs {
		one.resolve(volatile)
	}
	if f.Kubeconfig == "" && exported == nil && !f.AllowEmpty { // a cluster or server may have no policies
		return in, in.Empty(f.Files)
	}
	return in, nil
}

// loadValid is like Load, but fails if a file has an invalid object, whose absence would make a result misleading.
func (f *SourceFlags) loadValid(ctx context.Context) (*Input, error) {
	in, err := f.Load(ctx)
	if err != nil {
		return nil, err
	}
	return in, in.Invalid()
}

// settings resolves the input's settings, and returns the server's export if a server is a source.
func (f *SourceFlags) settings(
	ctx context.Context, in *Input, all *shared,
) (exported *export, err error) {
	if f.Base != nil {
		in.settings.Mesh = *f.Base
		in.settings.Mesh.TrustDomains = slices.Clone(in.settings.Mesh.TrustDomains)
	}
	if f.hasServer() {
		exported, err = fetchFromReplicas(ctx, &f.Server, f.cluster, &in.remarks)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(exported.GetMesh(), &in.settings.Mesh); err != nil {
			return nil, fmt.Errorf("server response: mesh: %w", err)
		}
		all.namespace = exported.GetDefaultNamespace()
		if data := exported.GetLinkerd(); len(data) > 0 {
			if err := json.Unmarshal(data, &all.linkerd); err != nil {
				return nil, fmt.Errorf("server response: linkerd: %w", err)
			}
		}
	}
	in.settings.Linkerd = all.linkerd
	config, err := all.serverConfig(ctx)
	if err != nil {
		return nil, err
	}
	if config != nil {
		in.registry.config, err = in.settings.serverConfig(config)
		if err != nil {
			return nil, err
		}
	}
	if err := in.kuma.configure(f.kumaConfig, config); err != nil {
		return nil, err
	}
	if f.LinkerdConfig != "" {
		if err := in.settings.linkerdConfig(f.LinkerdConfig); err != nil {
			return nil, err
		}
	}
	if err := in.settings.setNamespace(cmp.Or(f.DefaultNamespace, all.namespace)); err != nil {
		return nil, err
	}
	// In order of precedence, the mesh settings come from flags, the mesh config, the server and defaults.
	if f.MeshConfig != "" {
		if err := in.settings.meshConfig(f.MeshConfig, &in.remarks); err != nil {
			return nil, err
		}
	}
	return exported, in.settings.completeMesh(f.TrustDomain, f.Aliases, f.RootNamespace, f.Compat)
}
