package dev

import (
	"fmt"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/agent"
)

// printBanner suggests commands that can be pasted into a shell, in order. None exports a key, because the rotation
// would wait until that SVID expires. Only the last one keeps running.
func (d *dev) printBanner() {
	var socket, config string
	if !d.isFound() {
		socket = " --socket " + cli.Quote(d.path(socketName))
	}
	namesAnotherServer := os.Getenv(cli.AdminEnv) != "" || os.Getenv(cli.ConfigEnv) != ""
	if d.flags.dir != defaultDir() || namesAnotherServer {
		config = " -c " + cli.Quote(d.path("server.yaml"))
	}
	var commands strings.Builder
	table := tabwriter.NewWriter(&commands, 0, 0, 3, ' ', 0)
	for _, c := range []struct{ args, purpose string }{
		{"svid fetch" + socket, "show your identity and its root"},
		{"rotate start --root --now" + config, "replace the root"},
		{"rotate status -w" + config, "follow the rotation to its end"},
		{"svid fetch" + socket, "show the new root"},
		{"ui" + config, "open the web console"},
	} {
		fmt.Fprintf(table, "  %s %s\t# %s\n", cli.Quote(os.Args[0]), c.args, c.purpose)
	}
	table.Flush()
	d.say("Agent serves Envoy (SDS, ADS) and the SPIFFE Workload API on %s.", d.path(socketName))
	d.say("Policies and Services are read from %s, and reloaded on change.", d.flags.policies)
	d.say("A token for the Istio API (clusterid: %s) is refreshed in %s.", clusterName, d.path("token"))
	d.say("Ready after %.1f s. Try, in another shell:\n%s%s", time.Since(d.begun).Seconds(), &commands,
		cli.LinkDocs("To add proxies, see docs/start/tutorial.md"))
}

// isFound reports whether `chancery svid` finds this agent by itself.
func (d *dev) isFound() bool {
	if os.Getenv("SPIFFE_ENDPOINT_SOCKET") != "" || d.path(socketName) != DefaultSocket() {
		return false
	}
	_, err := os.Stat(agent.DefaultSocket)
	return err != nil
}
