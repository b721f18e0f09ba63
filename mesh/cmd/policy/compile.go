package policy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/policy/ztunnel"
)

// compileFlags holds the flags of compile.
type compileFlags struct {
	source      SourceFlags
	chosen      Chosen
	keys        Keys
	to          string // --for
	service     string
	kind, out   string // --format, which names the proxy, and --output
	ecds        bool
	peerInRBAC  bool
	serverFirst bool
	mldsa       bool
}

func compileCommand() *cobra.Command {
	c := new(compileFlags)
	cmd := &cobra.Command{
		Use: "compile --for NAMESPACE/WORKLOAD[:PORT] --format envoy|ztunnel " +
			"-f FILE...|--kubeconfig FILE|-c FILE|--admin ADDRESS",
		Short: "Print the proxy configuration for a workload's policies", Args: cli.NoArgs,
		Long: "Prints the configuration for Envoy or ztunnel. For Envoy, it prints the HTTP filters, TCP filters and " +
			"provider\nclusters; with a port, the whole listener with filter chains for the mTLS mode; with --ecds, " +
			"each filter under\nthe name that the agent serves it by. Anything that the proxy cannot express is " +
			"reported on standard error.",
		Example: "  chancery policy compile --for foo/httpbin --format envoy -f policies/ -f workloads.yaml",
		RunE:    func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	c.source.Add(cmd)
	c.chosen.Add(cmd)
	c.keys.Add(cmd)
	fs := cmd.Flags()
	fs.StringVar(&c.to, "for", "", "NAMESPACE/WORKLOAD, or NAMESPACE/WORKLOAD:PORT for the whole listener of a port")
	fs.StringVar(&c.service, "service", "", "the waypoint's Service to compile for, as [NAMESPACE/]NAME")
	fs.StringVar(&c.kind, "format", "envoy", "proxy to compile for: envoy or ztunnel")
	fs.BoolVar(&c.ecds, "ecds", false, "Envoy only: print the extension configs that the agent serves, by name")
	fs.BoolVar(&c.peerInRBAC, "peer-in-rbac", false,
		"Envoy only: deny peers without an identity where mTLS is STRICT, for use in your own listener "+
			"(implied by --ecds)")
	fs.BoolVar(&c.serverFirst, "server-first", false,
		"with a TCP port: connect to the workload before the client is authorized, as server-first protocols and "+
			"Envoy 1.36 require; a denied client can then see the workload's greeting")
	fs.BoolVar(&c.mldsa, "mldsa", false,
		"with a port: let the listener present and accept ML-DSA SVIDs, which needs Envoy 1.40 or later")
	fs.StringVarP(&c.out, "output", "o", "yaml", "output format: yaml or json")
	return cmd
}

func (c *compileFlags) run(cmd *cobra.Command) error {
	text, err := c.compile(cmd.Context(), Printer{Out: cmd.ErrOrStderr()})
	if err != nil {
		return fmt.Errorf("policy compile: %w", err)
	}
	_, err = cmd.OutOrStdout().Write(text)
	return err
}

// compile returns the proxy's configuration, and prints the notes about it.
func (c *compileFlags) compile(ctx context.Context, notes Printer) ([]byte, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	in, err := c.keys.load(ctx, &c.source)
	if err != nil {
		return nil, err
	}
	name := c.to
	var port uint16
	if workloads.HasPort(name) {
		if name, port, err = workloads.ParsePort(name); err != nil {
			return nil, fmt.Errorf("--for: %w", err)
		}
	}
	one, err := c.chosen.Find(in, name)
	if err != nil {
		return nil, err
	}
	e, err := in.attach().effective(one)
	if err != nil {
		return nil, err
	}
	c.service, err = (&assert.Call{Service: c.service}).ServiceOf(one)
	if err != nil {
		return nil, flagError(err)
	}
	if c.service == "" && len(e.Set().Services()) > 0 {
		in.remarks.notes = append(in.remarks.notes,
			"without --service, the policies of this waypoint's Services can only deny")
	}
	e = e.ForService(c.service)
	var text []byte
	var problems []policy.Problem
	if c.kind == "ztunnel" {
		text, problems, err = c.ztunnel(e)
	} else {
		text, problems, err = c.envoy(e, one, port)
	}
	if err != nil {
		return nil, err
	}
	for _, p := range append(problems, keyless(e.Set(), c.kind)...) {
		notes.Line("note: %s", p)
	}
	for _, n := range in.remarks.notes {
		notes.Line("note: %s", n)
	}
	if c.out == "yaml" && c.kind == "envoy" {
		return yaml.JSONToYAML(text)
	}
	return text, nil
}

// keyless reports the issuers whose keys are missing from the output. A server fetches them, but this command does not.
func keyless(set *policy.Set, kind string) (all []policy.Problem) {
	if kind != "envoy" {
		return nil
	}
	for i := range set.Requests {
		for _, r := range set.Requests[i].Rules {
			if r.JWKS == "" {
				all = append(all, policy.Problem{Field: set.Requests[i].Ref.String() + ": " + r.At, Message: fmt.Sprintf(
					"this command does not fetch the keys of %q, so the printed configuration rejects its tokens; agents "+
						"do receive them. Supply them with --jwks", r.Issuer)})
			}
		}
	}
	return all
}

func (c *compileFlags) check() error {
	if err := process.CheckFormat(c.out, "yaml", "json"); err != nil {
		return err
	}
	switch {
	case c.to == "":
		return fmt.Errorf("--for is required; give NAMESPACE/WORKLOAD")
	case c.kind != "envoy" && c.kind != "ztunnel":
		return fmt.Errorf("unknown --format %q; use envoy or ztunnel", c.kind)
	case c.kind == "ztunnel" && (c.ecds || c.peerInRBAC):
		return fmt.Errorf("--ecds and --peer-in-rbac are for Envoy and cannot be used with --format ztunnel")
	case c.mldsa && (c.kind != "envoy" || c.ecds || !workloads.HasPort(c.to)):
		return fmt.Errorf("--mldsa is for a whole Envoy listener; use it with --for NAMESPACE/WORKLOAD:PORT, " +
			"without --ecds")
	}
	return nil
}

func (c *compileFlags) ztunnel(e *policy.Effective) ([]byte, []policy.Problem, error) {
	config := ztunnel.Compile(e)
	if len(config.Authorizations) == 0 {
		config.Problems = append(config.Problems,
			policy.Problem{Message: "no policy applies to this workload: ztunnel allows all connections"})
	}
	if c.out == "json" {
		text, err := config.JSON()
		return append(text, '\n'), config.Problems, err
	}
	text, err := config.YAML()
	return text, config.Problems, err
}

// envoy returns Envoy's configuration as JSON: a whole listener if a port is given without --ecds, and otherwise only
// the filters and clusters, or the extension configs.
func (c *compileFlags) envoy(
	e *policy.Effective, one *workloads.Workload, port uint16,
) ([]byte, []policy.Problem, error) {
	_, problems := e.For(one.Capability(port))
	if port != 0 && !c.ecds {
		protocol := envoy.ProtocolHTTP
		if one.Capability(port) == policy.TCP {
			protocol = envoy.ProtocolTCP
		}
		l, config, err := envoy.Listener(e, envoy.ListenerOptions{
			Address: netip.AddrPortFrom(netip.IPv4Unspecified(), port), Protocol: protocol, Upstream: "workload",
			ServerFirst: c.serverFirst, Service: c.service, TLS: envoy.InboundTLS{MLDSA: c.mldsa},
		})
		if err != nil {
			return nil, nil, err
		}
		text, err := envoy.JSON(l)
		return text, slices.Concat(problems, config.Problems), err
	}
	config, err := envoy.Compile(e, envoy.Options{PeerInRBAC: c.ecds || c.peerInRBAC, Port: port, Service: c.service})
	if err != nil {
		return nil, nil, err
	}
	parts := filtersAndClusters
	if c.ecds {
		parts = extensionConfigs
	}
	out, err := parts(config)
	if err != nil {
		return nil, nil, err
	}
	text, err := json.MarshalIndent(out, "", "  ")
	return append(text, '\n'), slices.Concat(problems, config.Problems), err
}

func filtersAndClusters(config *envoy.Config) (map[string]any, error) {
	http, httpErr := list(config.HTTP)
	tcp, tcpErr := list(config.TCP)
	clusters, err := list(config.Clusters)
	return map[string]any{"httpFilters": http, "filters": tcp, "clusters": clusters}, cmp.Or(httpErr, tcpErr, err)
}

// extensionConfigs returns the filters under the names that the agent serves them by.
func extensionConfigs(config *envoy.Config) (map[string]any, error) {
	all, err := config.ECDS()
	if err != nil {
		return nil, err
	}
	out := map[string]any{}
	for name, ext := range all {
		text, err := envoy.JSON(ext)
		if err != nil {
			return nil, err
		}
		out[name] = json.RawMessage(text)
	}
	return out, nil
}

// list converts messages to JSON. The result is never nil, so that it prints as [].
func list[M proto.Message](all []M) ([]json.RawMessage, error) {
	out := []json.RawMessage{}
	for _, m := range all {
		one, err := envoy.JSON(m)
		if err != nil {
			return nil, err
		}
		out = append(out, one)
	}
	return out, nil
}
