package proxy

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
)

func captureCommand(defaultSocket string) *cobra.Command {
	var nodeIPs, agent, inbound, outbound, networks string
	b := bootstrapFlags{socket: defaultSocket, admin: strconv.Itoa(ads.AdminPort), ready: strconv.Itoa(ads.ReadyPort)}
	cmd := &cobra.Command{
		Use: "capture", Short: "Redirect this pod's TCP traffic to its proxy", Args: cli.NoArgs,
		Long: "Redirect this pod's TCP traffic to its proxy. This runs in an injected init container, and never\n" +
			"changes a node's network namespace. With --via-agent it needs no privilege, waits for the node's agent,\n" +
			"and cannot change existing rules. Otherwise it needs NET_ADMIN, and replaces them. It succeeds only if\n" +
			"the rules then redirect a test connection, which stays within the pod.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var bad error
			node := parseFlag(&bad, "node-ip", nodeIPs, capture.ParseAddresses)
			e := capture.Exclusions{
				InboundPorts:     parseFlag(&bad, "exclude-inbound-ports", inbound, capture.ParsePorts),
				OutboundPorts:    parseFlag(&bad, "exclude-outbound-ports", outbound, capture.ParsePorts),
				OutboundNetworks: parseFlag(&bad, "exclude-outbound-networks", networks, capture.ParseNetworks),
			}
			if bad != nil {
				return bad
			}
			var err error
			switch {
			case agent != "":
				err = capture.Request(cmd.Context(), agent, e, func(reason error) {
					fmt.Fprintf(cmd.ErrOrStderr(), "waiting for the node's agent to capture this pod's traffic; "+
						"check that it runs and is up to date: %v\n", reason)
				})
			case len(node) == 0:
				err = errors.New("--node-ip is required: the pod's status.hostIP")
			default:
				err = capture.Apply(node, e)
			}
			if err == nil {
				err = capture.Verify()
			}
			if err != nil || b.out == "" {
				return err
			}
			return b.run(cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	f := cmd.Flags()
	f.StringVar(&nodeIPs, "node-ip", "", "the node's IP addresses, by which its network namespace is recognized")
	f.StringVar(&agent, "via-agent", "", "have the node's agent install the rules, through this capture socket")
	f.StringVar(&inbound, "exclude-inbound-ports", "", "the pod's ports that bypass the proxy, separated by commas")
	f.StringVar(&outbound, "exclude-outbound-ports", "", "destination ports that bypass the proxy")
	f.StringVar(&networks, "exclude-outbound-networks", "", "destination networks that bypass the proxy")
	f.StringVar(&b.out, "bootstrap", "", "also write Envoy's bootstrap to this file, as proxy bootstrap does")
	f.StringSliceVar(&b.ips, "pod-ip", nil, "the pod's addresses, for --bootstrap")
	f.BoolVar(&b.proxy.Metrics, "metrics", false, "have the proxy serve /metrics, for --bootstrap")
	b.addAccessLogFlag(f)
	addCertificateFlag(f, &b.certificates)
	f.BoolVar(&b.sharedVolume, "shared-volume", false,
		"let every container that mounts the volume of --bootstrap replace the HTTPS certificates")
	return cmd
}

// parseFlag adds its error to those in all.
func parseFlag[T any](all *error, name, value string, parse func(string) (T, error)) T {
	v, err := parse(value)
	if err != nil {
		*all = errors.Join(*all, fmt.Errorf("--%s: %w", name, err))
	}
	return v
}
