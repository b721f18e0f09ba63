// Package trust implements `chancery trust`: the commands for trusted roots, federated bundles and migrations.
package trust

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/admin"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/internal/process"
	base "github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Timeouts. An import writes to the store, and a refresh may fetch many domains, a few at a time.
const (
	timeout     = 30 * time.Second
	longerStill = 3 * time.Minute
)

// asking holds the flags that all subcommands share.
type asking struct {
	server admin.Flags
	format string
}

func (a *asking) addFormat(cmd *cobra.Command) {
	cli.AddFormat(cmd, &a.format)
}

// ask calls the server, and prefixes errors with the subcommand.
func (a *asking) ask(ctx context.Context, name string, time time.Duration, do func(context.Context, chanceryv1.AdminClient) error) error {
	if err := a.server.Call(ctx, time, do); err != nil {
		return fmt.Errorf("trust %s: %w", name, err)
	}
	return nil
}

// list asks for one trust domain, or for all of them.
func (a *asking) list(ctx context.Context, name, domain string) (resp *chanceryv1.ListTrustResponse, err error) {
	err = a.ask(ctx, name, timeout, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
		resp, err = c.ListTrust(ctx, &chanceryv1.ListTrustRequest{TrustDomain: domain})
		return err
	})
	return resp, err
}

// Command returns `chancery trust`. Dev is the admin socket of `chancery dev`, the fallback if no server is named.
func Command(dev string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "trust", Short: "Manage trusted roots, federation and migrations", Args: cli.Group, RunE: cli.Help,
		Long: "Shows the trust domains whose roots the server has, and imports or removes those of federated " +
			"domains.\n" +
			"See docs/integrations/federation.md.",
	}
	for _, make := range []func(*asking) *cobra.Command{listCommand, showCommand, diffCommand, exportCommand, importCommand, refreshCommand, forgetCommand} {
		a := &asking{server: admin.Flags{Dev: dev}}
		sub := make(a)
		a.server.Add(sub)
		cmd.AddCommand(sub)
	}
	cmd.AddCommand(MigrateCommand(dev))
	return cmd
}

func listCommand(a *asking) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List the trusted domains", Args: cli.NoArgs,
		Long: "Prints each trust domain with its relation (own; kin, the other domain of a migration; former; " +
			"federated), number of\n" +
			"roots, bundle sequence (spiffe_sequence), age, next refresh and last " +
			"error. Only the\n" +
			"leader fetches bundles and knows the last two; `chancery replica list` shows which server that is.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := a.list(cmd.Context(), "list", "")
			if err != nil {
				return err
			}
			return printList(cmd.OutOrStdout(), a.format, resp.GetDomains(), resp.GetTime().AsTime())
		},
	}
	a.addFormat(cmd)
	return cmd
}

func showCommand(a *asking) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show DOMAIN -c FILE|--admin ADDRESS", Short: "Show the roots of a trust domain and their source",
		Args: cli.OneArg,
		Long: "Prints each root with its subject key identifier, expiry and SHA-256 fingerprint, who imported the " +
			"bundle and when,\n" +
			"and the state of the federation relationship.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkDomain("show", args[0]); err != nil {
				return err
			}
			resp, err := a.list(cmd.Context(), "show", args[0])
			if err != nil {
				return err
			}
			return printDomain(cmd.OutOrStdout(), a.format, resp.GetDomains()[0], resp.GetTime().AsTime())
		},
	}
	a.addFormat(cmd)
	return cmd
}

func diffCommand(a *asking) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diff DOMAIN [FILE] -c FILE|--admin ADDRESS",
		Short: "Compare a trust domain's roots with a file or the previous bundle",
		Args:  cli.OneOrTwoArgs,
		Long: "Compares the server's bundle (-) with a file (+): a SPIFFE bundle in JSON, roots in PEM, or - for " +
			"standard input.\n" +
			"Without a file, compares a federated domain's previous bundle (-) with the current one (+).\n" +
			"Exit code: 0 the roots are the same, 2 they differ, 1 an error.",
		RunE: func(cmd *cobra.Command, args []string) error { return a.diff(cmd, args) },
	}
	a.addFormat(cmd)
	return cmd
}

func exportCommand(a *asking) *cobra.Command {
	var form, output string
	cmd := &cobra.Command{
		Use:   "export [DOMAIN] [--format spiffe|pem] -c FILE|--admin ADDRESS",
		Short: "Print the bundle of a trust domain", Args: cli.MaybeOneArg,
		Long: "Prints the bundle of a trust domain, by default the server's own, as a SPIFFE bundle (JSON) or as " +
			"roots in PEM.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cmp.Or(checkForm(form), process.CheckFormat(output, "json", "pem")); err != nil {
				return err
			}
			if output == "pem" {
				form = output
			}
			domain := ""
			if len(args) > 0 {
				if domain = args[0]; checkDomain("export", domain) != nil {
					return checkDomain("export", domain)
				}
			}
			resp, err := a.list(cmd.Context(), "export", domain)
			if err != nil {
				return err
			}
			return printBundle(cmd.OutOrStdout(), form, resp.GetDomains()[0]) // the local domain comes first
		},
	}
	cmd.Flags().StringVar(&form, "format", "spiffe", "spiffe (JSON) or pem")
	cmd.Flags().StringVarP(&output, "output", "o", "json", "json or pem")
	cmd.MarkFlagsMutuallyExclusive("format", "output")
	return cmd
}

func importCommand(a *asking) *cobra.Command {
	var older bool
	cmd := &cobra.Command{
		Use:   "import DOMAIN FILE [--older] -c FILE|--admin ADDRESS",
		Short: "Import the bundle of a federated trust domain",
		Args:  cli.TwoArgs,
		Long: "Imports a SPIFFE bundle in JSON or roots in PEM (- for standard input), which then verify the " +
			"domain's identities.\n" +
			"If the config has a relationship with the domain, the bundle is refreshed from there. Otherwise it " +
			"stays until the next\n" +
			"import or `chancery trust forget`. A lower sequence than the current one is rejected without " +
			"--older.",
		RunE: func(cmd *cobra.Command, args []string) error {
			b, err := readBundle(cmd, "import", args[0], args[1])
			if err != nil {
				return err
			}
			data, err := b.Marshal()
			if err != nil {
				return fmt.Errorf("trust import: %w", err)
			}
			var resp *chanceryv1.ImportTrustResponse
			err = a.ask(cmd.Context(), "import", timeout, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
				resp, err = c.ImportTrust(ctx, &chanceryv1.ImportTrustRequest{TrustDomain: args[0], Bundle: data, Older: older})
				return err
			})
			if err != nil {
				return err
			}
			return printImported(cmd.OutOrStdout(), a.format, b, resp.GetChanged())
		},
	}
	cmd.Flags().BoolVar(&older, "older", false, "accept a lower sequence than the current one")
	a.addFormat(cmd)
	return cmd
}

func refreshCommand(a *asking) *cobra.Command {
	cmd := &cobra.Command{
		Use: "refresh [DOMAIN] -c FILE|--admin ADDRESS", Short: "Fetch the bundles of federated trust domains now",
		Args: cli.MaybeOneArg,
		Long: "Fetches the bundle of one federated trust domain, or of all that are configured, and waits for the " +
			"result.\n" +
			"Exit code: 0 all were fetched, 1 a fetch failed or the server is unreachable.",
		RunE: func(cmd *cobra.Command, args []string) error {
			q := new(chanceryv1.RefreshTrustRequest)
			if len(args) > 0 {
				if err := checkDomain("refresh", args[0]); err != nil {
					return err
				}
				q.TrustDomain = args[0]
			}
			var resp *chanceryv1.RefreshTrustResponse
			err := a.ask(cmd.Context(), "refresh", longerStill, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
				resp, err = c.RefreshTrust(ctx, q)
				return err
			})
			if err != nil {
				return err
			}
			if err := printList(cmd.OutOrStdout(), a.format, resp.GetDomains(), time.Now()); err != nil {
				return err
			}
			return failed(resp.GetDomains())
		},
	}
	a.addFormat(cmd)
	return cmd
}

// failed returns an error if a domain could not be fetched.
func failed(all []*chanceryv1.TrustedDomain) error {
	n := lists.Count(all, func(d *chanceryv1.TrustedDomain) bool { return d.GetRelationship().GetError() != "" })
	if n == 0 {
		return nil
	}
	return fmt.Errorf("trust refresh: %d of %d were not fetched; see `chancery trust show DOMAIN`", n, len(all))
}

func forgetCommand(a *asking) *cobra.Command {
	cmd := &cobra.Command{
		Use: "forget DOMAIN -c FILE|--admin ADDRESS", Short: "Remove the bundle of a federated trust domain",
		Args: cli.OneArg,
		Long: "Removes a federated bundle, so that the domain's identities are no longer accepted. A domain that is " +
			"in the config\n" +
			"would be fetched again: remove it there first. Its bundle then goes by itself, or at once with this " +
			"command.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkDomain("forget", args[0]); err != nil {
				return err
			}
			err := a.ask(cmd.Context(), "forget", timeout, func(ctx context.Context, c chanceryv1.AdminClient) error {
				_, err := c.ImportTrust(ctx, &chanceryv1.ImportTrustRequest{TrustDomain: args[0], Forget: true})
				return err
			})
			if err != nil {
				return err
			}
			return printForgotten(cmd.OutOrStdout(), a.format, args[0])
		},
	}
	a.addFormat(cmd)
	return cmd
}

func checkDomain(name, domain string) error {
	if _, err := base.ParseDomain(domain); err != nil {
		return fmt.Errorf("trust %s: %w", name, err)
	}
	return nil
}

func checkForm(form string) error {
	if form == "spiffe" || form == "pem" {
		return nil
	}
	return fmt.Errorf("unknown --format %q; use spiffe or pem", form)
}

// parse decodes the server's bundle of a trust domain, which may be absent.
func parse(domain string, data []byte) (*spiffebundle.Bundle, error) {
	td, err := base.ParseDomain(domain)
	if err != nil || len(data) == 0 {
		return nil, err
	}
	return spiffebundle.Parse(td, data)
}
