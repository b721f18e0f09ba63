// Package ui implements `chancery ui`.
package ui

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/server/adminflags"
)

// checkTimeout bounds the first call to the server.
const checkTimeout = 10 * time.Second

// gcPercent is the default GOGC. The console keeps little between pages, so at Go's default it would collect several
// times during each large one.
const gcPercent = 800

type flags struct {
	server    adminflags.Flags
	port      uint16
	noBrowser bool
}

// Command returns `chancery ui`. It uses the dev server's admin socket if no server is selected. pages extend the
// console, and checks its diagnosis of a pod or machine.
func Command(devAdmin string, pages []console.Extension, checks []why.Extension) *cobra.Command {
	f := &flags{server: adminflags.Flags{Dev: devAdmin}}
	cmd := &cobra.Command{
		Use: "ui [-c FILE|--admin ADDRESS] [--no-browser]", Short: "Open a read-only web console for a running server",
		Args: cli.NoArgs,
		Long: "Serves a console on 127.0.0.1 until it is interrupted, and opens it in the default browser. It shows\n" +
			"problems, expiries, rotations, nodes, identities, revocations, policy coverage and who may call whom.\n" +
			"It needs only the viewer role. Each printed URL signs in one browser, once.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			config := console.Config{Extensions: pages, Checks: checks}
			return cli.Prefix("ui", f.run(cmd.Context(), config, cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	f.server.Add(cmd)
	cmd.Flags().BoolVar(&f.noBrowser, "no-browser", false, "only print the URL")
	cmd.Flags().Uint16Var(&f.port, "port", 0, "port on 127.0.0.1 (default: a free one)")
	return cmd
}

// run completes the config from the flags, and serves the console.
func (f *flags) run(ctx context.Context, config console.Config, stdout, stderr io.Writer) error {
	address, err := f.server.Path(ctx)
	if err != nil {
		return err
	}
	// A wrong address or missing credentials are better reported here than in a browser.
	_, err = client.Call(ctx, address, checkTimeout, chanceryv1.NewAdminClient, chanceryv1.AdminClient.GetStatus,
		new(chanceryv1.GetStatusRequest))
	if err != nil {
		return err
	}
	config.Admin = address
	config.Port = f.port
	config.Announce = func(url string) {
		fmt.Fprintf(stdout, "A browser is not signed in. Use this new URL:\n  %s\n", url)
	}
	c, err := console.Listen(config)
	if err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	url := c.URL()
	fmt.Fprintf(stdout, "The console is ready; press Ctrl-C to stop it. This URL works once:\n  %s\n", url)
	if !f.noBrowser {
		defer openBrowser(url, func(err error) {
			fmt.Fprintf(stderr, "Could not open a browser (%v); open the URL yourself.\n", err)
		})()
	}
	return c.Serve(ctx)
}
