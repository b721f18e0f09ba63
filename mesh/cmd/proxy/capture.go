package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
)

// captureFlags describe the rules that redirect a pod's traffic to its proxy, and the bootstrap of its proxy.
type captureFlags struct {
	nodeIPs, agent, inbound, outbound, networks string
	bootstrap                                   bootstrapFlags
}

func newCaptureFlags(socket string) *captureFlags {
	return &captureFlags{bootstrap: bootstrapFlags{
		socket: socket, admin: strconv.Itoa(ads.AdminPort), ready: strconv.Itoa(ads.ReadyPort),
	}}
}

func captureCommand(defaultSocket string) *cobra.Command {
	f := newCaptureFlags(defaultSocket)
	cmd := &cobra.Command{
		Use: "capture", Short: "Redirect this pod's TCP traffic to its proxy", Args: cli.NoArgs,
		Long: "Redirect this pod's TCP traffic to its proxy. This runs in an injected container, and never\n" +
			"changes a node's network namespace. With --via-agent it needs no privilege, waits for the node's agent,\n" +
			"and cannot change existing rules. Otherwise it needs NET_ADMIN, and replaces them. It succeeds only if\n" +
			"the rules then redirect a test connection, which stays within the pod.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.install(cmd.Context(), cmd.ErrOrStderr()); err != nil || f.bootstrap.out == "" {
				return err
			}
			return f.bootstrap.run(cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	f.add(cmd.Flags())
	cmd.Flags().StringVar(&f.nodeIPs, "node-ip", "",
		"the node's IP addresses, by which its network namespace is recognized")
	return cmd
}

func (c *captureFlags) add(f *pflag.FlagSet) {
	b := &c.bootstrap
	f.StringVar(&c.agent, "via-agent", "", "have the node's agent install the rules, through this capture socket")
	f.StringVar(&c.inbound, "exclude-inbound-ports", "", "the pod's ports that bypass the proxy, separated by commas")
	f.StringVar(&c.outbound, "exclude-outbound-ports", "", "destination ports that bypass the proxy")
	f.StringVar(&c.networks, "exclude-outbound-networks", "", "destination networks that bypass the proxy")
	f.StringVar(&b.out, "bootstrap", "", "also write Envoy's bootstrap to this file, as proxy bootstrap does")
	f.StringSliceVar(&b.ips, "pod-ip", nil, "the pod's addresses, for --bootstrap")
	f.BoolVar(&b.proxy.Metrics, "metrics", false, "have the proxy serve /metrics, for --bootstrap")
	b.addAccessLogFlag(f)
	addCertificateFlag(f, &b.certificates)
}

// install installs the rules, itself or through the node's agent, and tests them.
func (c *captureFlags) install(ctx context.Context, stderr io.Writer) (err error) {
	node := parseFlag(&err, "node-ip", c.nodeIPs, capture.ParseAddresses)
	e := capture.Exclusions{
		InboundPorts:     parseFlag(&err, "exclude-inbound-ports", c.inbound, capture.ParsePorts),
		OutboundPorts:    parseFlag(&err, "exclude-outbound-ports", c.outbound, capture.ParsePorts),
		OutboundNetworks: parseFlag(&err, "exclude-outbound-networks", c.networks, capture.ParseNetworks),
	}
	switch {
	case err != nil:
	case c.agent != "":
		err = capture.Request(ctx, c.agent, e, func(reason error) {
			fmt.Fprintf(stderr, "waiting for the node's agent to capture this pod's traffic; "+
				"check that it runs and is up to date: %v\n", reason)
		})
	case len(node) == 0:
		err = errors.New("--node-ip is required: the pod's status.hostIP")
	default:
		err = capture.Apply(node, e)
	}
	if err != nil {
		return err
	}
	return capture.Verify()
}

// parseFlag parses the value of a flag, and joins any error to *all.
func parseFlag[T any](all *error, name, value string, parse func(string) (T, error)) T {
	v, err := parse(value)
	if err != nil {
		*all = errors.Join(*all, fmt.Errorf("--%s: %w", name, err))
	}
	return v
}
