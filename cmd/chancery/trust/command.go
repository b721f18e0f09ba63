package trust

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Timeouts. An import writes to the store, and a refresh may fetch many domains, a few at a time.
const (
	timeout        = 30 * time.Second
	refreshTimeout = 3 * time.Minute
)

// ask makes one call to the server, and prefixes its error with the subcommand.
func ask[Q, R any](cmd *cobra.Command, o *adminflags.Options, limit time.Duration,
	method func(chanceryv1.AdminClient, context.Context, Q, ...grpc.CallOption) (R, error), q Q,
) (R, error) {
	resp, err := cli.Call(cmd.Context(), o.Server.Path, limit, chanceryv1.NewAdminClient, method, q)
	return resp, cli.Prefix("trust "+cmd.Name(), err)
}

// fetchDomains asks for one trust domain, or for all of them.
func fetchDomains(cmd *cobra.Command, o *adminflags.Options, domain string) (*chanceryv1.ListTrustResponse, error) {
	return ask(cmd, o, timeout, chanceryv1.AdminClient.ListTrust, &chanceryv1.ListTrustRequest{TrustDomain: domain})
}

// Command returns `chancery trust`. Dev is the admin socket of `chancery dev`, the fallback if no server is named.
func Command(dev string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{
		Use: "trust", Short: "Manage trusted roots, federation and migrations",
		Long: "Shows the trust domains whose roots the server has, and imports or removes those of federated " +
			"domains.\nSee docs/clusters/federation.md.",
	})
	for _, build := range []func(*adminflags.Options) *cobra.Command{
		listCommand, showCommand, diffCommand, exportCommand, importCommand, refreshCommand, forgetCommand,
		pruneCommand,
	} {
		cmd.AddCommand(build(&adminflags.Options{Server: adminflags.Flags{Dev: dev}}))
	}
	cmd.AddCommand(MigrateCommand(dev))
	return cmd
}

func listCommand(o *adminflags.Options) *cobra.Command {
	return o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List the trusted domains", Args: cli.NoArgs,
		Long: "Prints each trust domain with its relation (own; kin, the other domain of a migration; former; " +
			"federated), number of\nroots, bundle sequence (spiffe_sequence), age, next refresh and last error. Only " +
			"the\nleader fetches bundles and knows the last two; `chancery replica list` shows which server that is.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := fetchDomains(cmd, o, "")
			if err != nil {
				return err
			}
			return printList(cmd.OutOrStdout(), o.Format, resp.GetDomains(), resp.GetTime().AsTime())
		},
	})
}

func showCommand(o *adminflags.Options) *cobra.Command {
	return o.AddTo(&cobra.Command{
		Use: "show DOMAIN -c FILE|--admin ADDRESS", Short: "Show the roots of a trust domain and their source",
		Args: cli.OneArg,
		Long: "Prints each root with its subject key identifier, expiry and SHA-256 fingerprint, who imported the " +
			"bundle and when,\nand the state of the federation relationship.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkDomain("show", args[0]); err != nil {
				return err
			}
			resp, err := fetchDomains(cmd, o, args[0])
			if err != nil {
				return err
			}
			return printDomain(cmd.OutOrStdout(), o.Format, resp.GetDomains()[0], resp.GetTime().AsTime())
		},
	})
}

func diffCommand(o *adminflags.Options) *cobra.Command {
	return o.AddTo(&cobra.Command{
		Use:   "diff DOMAIN [FILE] -c FILE|--admin ADDRESS",
		Short: "Compare a trust domain's roots with a file or the previous bundle",
		Args:  cli.OneOrTwoArgs,
		Long: "Compares the server's bundle (-) with a file (+): a SPIFFE bundle in JSON, roots in PEM, or - for " +
			"standard input.\nWithout a file, compares a federated domain's previous bundle (-) with the current one " +
			"(+).\nExit code: 0 the roots are the same, 2 they differ, 1 an error.",
		RunE: func(cmd *cobra.Command, args []string) error { return diff(cmd, o, args) },
	})
}

func exportCommand(o *adminflags.Options) *cobra.Command {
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
				domain = args[0]
				if err := checkDomain("export", domain); err != nil {
					return err
				}
			}
			resp, err := fetchDomains(cmd, o, domain)
			if err != nil {
				return err
			}
			return printBundle(cmd.OutOrStdout(), form, resp.GetDomains()[0]) // the local domain comes first
		},
	}
	o.Server.Add(cmd)
	cmd.Flags().StringVar(&form, "format", "spiffe", "spiffe (JSON) or pem")
	cmd.Flags().StringVarP(&output, "output", "o", "json", "json or pem")
	cmd.MarkFlagsMutuallyExclusive("format", "output")
	return cmd
}

func importCommand(o *adminflags.Options) *cobra.Command {
	var older bool
	cmd := o.AddTo(&cobra.Command{
		Use:   "import DOMAIN FILE [--older] -c FILE|--admin ADDRESS",
		Short: "Import the bundle of a federated trust domain",
		Args:  cli.TwoArgs,
		Long: "Imports a SPIFFE bundle in JSON, or roots in PEM, DER or base64 (- for standard input). It replaces\n" +
			"the domain's bundle, and must have an unexpired root or a key. If the config has a relationship with\n" +
			"the domain, the bundle is refreshed from there. Otherwise it stays until the next import or\n" +
			"`chancery trust forget`. A lower sequence than the current one is rejected without --older.",
		RunE: func(cmd *cobra.Command, args []string) error { return importFile(cmd, o, args[0], args[1], older) },
	})
	cmd.Flags().BoolVar(&older, "older", false, "accept a lower sequence than the current one")
	return cmd
}

func refreshCommand(o *adminflags.Options) *cobra.Command {
	return o.AddTo(&cobra.Command{
		Use: "refresh [DOMAIN] -c FILE|--admin ADDRESS", Short: "Fetch the bundles of federated trust domains now",
		Args: cli.MaybeOneArg,
		Long: "Fetches the bundle of one federated trust domain, or of all that are configured, and waits for the " +
			"result.\nExit code: 0 all were fetched, 1 a fetch failed or the server is unreachable.",
		RunE: func(cmd *cobra.Command, args []string) error {
			q := new(chanceryv1.RefreshTrustRequest)
			if len(args) > 0 {
				if err := checkDomain("refresh", args[0]); err != nil {
					return err
				}
				q.TrustDomain = args[0]
			}
			resp, err := ask(cmd, o, refreshTimeout, chanceryv1.AdminClient.RefreshTrust, q)
			if err != nil {
				return err
			}
			if err := printList(cmd.OutOrStdout(), o.Format, resp.GetDomains(), time.Now()); err != nil {
				return err
			}
			return failed(resp.GetDomains())
		},
	})
}

// failed returns an error if a domain could not be fetched.
func failed(all []*chanceryv1.TrustedDomain) error {
	n := collect.Count(all, func(d *chanceryv1.TrustedDomain) bool { return d.GetRelationship().GetError() != "" })
	if n == 0 {
		return nil
	}
	return fmt.Errorf("trust refresh: %d of %d were not fetched; see `chancery trust show DOMAIN`", n, len(all))
}

func forgetCommand(o *adminflags.Options) *cobra.Command {
	return o.AddTo(&cobra.Command{
		Use: "forget DOMAIN -c FILE|--admin ADDRESS", Short: "Remove the bundle of a federated trust domain",
		Args: cli.OneArg,
		Long: "Removes a federated bundle, so that the domain's identities are no longer accepted. A domain that is " +
			"in the config\nwould be fetched again: remove it there first. Its bundle then goes by itself, or at " +
			"once with this command.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkDomain("forget", args[0]); err != nil {
				return err
			}
			q := &chanceryv1.ImportTrustRequest{TrustDomain: args[0], Forget: true}
			_, err := ask(cmd, o, timeout, chanceryv1.AdminClient.ImportTrust, q)
			if err != nil {
				return err
			}
			return cli.Printf(cmd.OutOrStdout(), o.Format, map[string]any{"trustDomain": args[0], "forgotten": true},
				"Removed %s: its identities are no longer accepted.\n", args[0])
		},
	})
}

func checkDomain(name, domain string) error {
	_, err := trust.ParseDomain(domain)
	return cli.Prefix("trust "+name, err)
}

func checkForm(form string) error {
	if form == "spiffe" || form == "pem" {
		return nil
	}
	return fmt.Errorf("unknown --format %q; use spiffe or pem", form)
}

// parse decodes the server's bundle of a trust domain, which may be absent.
func parse(domain string, data []byte) (*spiffebundle.Bundle, error) {
	td, err := trust.ParseDomain(domain)
	if err != nil || len(data) == 0 {
		return nil, err
	}
	return spiffebundle.Parse(td, data)
}
