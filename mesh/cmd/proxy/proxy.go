// Package proxy implements `chancery proxy`, the commands for an Envoy that the agent configures.
package proxy

import (
	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
)

// Command returns `chancery proxy`.
func Command(defaultSocket string) *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "proxy", Short: "Run Envoy as a sidecar with automatic mTLS",
		Long: "The agent configures a stock Envoy over ADS. docs/traffic/proxy.md describes what the proxy does.",
	}, bootstrapCommand(defaultSocket), plaintextCommand(), captureCommand(defaultSocket),
		runCommand(defaultSocket), drainCommand(defaultSocket), certificatesCommand(defaultSocket), waypointCommand())
}
