package trust

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// readBundle reads the bundle of a trust domain from a file, or from the standard input.
func readBundle(cmd *cobra.Command, name, domain, file string) (*spiffebundle.Bundle, error) {
	td, err := trust.ParseDomain(domain)
	if err != nil {
		return nil, fmt.Errorf("trust %s: %w", name, err)
	}
	data, err := infile.ReadOrStdin(file, cmd.InOrStdin(), spiffebundle.MaxBytes)
	if err != nil {
		return nil, fmt.Errorf("trust %s: %w", name, err)
	}
	b, err := federation.ParseBundle(td, data)
	if err != nil {
		return nil, fmt.Errorf("trust %s: %s: %w", name, file, err)
	}
	return b, nil
}

// importFile replaces the server's bundle of a trust domain.
func importFile(cmd *cobra.Command, o *adminflags.Options, domain, file string, older bool) error {
	b, err := readBundle(cmd, "import", domain, file)
	if err != nil {
		return err
	}
	data, err := b.Marshal()
	if err == nil {
		err = federation.CheckUsable(b, time.Now()) // the server does not get the entries that were ignored
	}
	if err != nil {
		return fmt.Errorf("trust import: %s: %w", file, err)
	}
	known, err := ask(cmd, o, timeout, listIfKnown, &chanceryv1.ListTrustRequest{TrustDomain: domain})
	if err != nil {
		return err
	}
	resp, err := ask(cmd, o, timeout, chanceryv1.AdminClient.ImportTrust,
		&chanceryv1.ImportTrustRequest{TrustDomain: domain, Bundle: data, Older: older})
	if err != nil {
		return err
	}
	var before *spiffebundle.Bundle // nil if there was none, or it was unreadable
	if stored := known.GetDomains(); len(stored) > 0 {
		before, _ = parse(domain, stored[0].GetBundle())
	}
	return printImported(cmd.OutOrStdout(), o.Format, cmp.Or(before, b), b, resp.GetChanged())
}

// listIfKnown is ListTrust, for which an unknown trust domain is no error.
func listIfKnown(c chanceryv1.AdminClient, ctx context.Context, q *chanceryv1.ListTrustRequest,
	options ...grpc.CallOption,
) (*chanceryv1.ListTrustResponse, error) {
	resp, err := c.ListTrust(ctx, q, options...)
	if status.Code(err) == codes.FailedPrecondition {
		return new(chanceryv1.ListTrustResponse), nil
	}
	return resp, err
}

// diff compares the server's bundle with a file, or with its previous bundle.
func diff(cmd *cobra.Command, o *adminflags.Options, args []string) error {
	domain := args[0]
	if err := checkDomain("diff", domain); err != nil {
		return err
	}
	var file *spiffebundle.Bundle
	if len(args) > 1 {
		var err error
		if file, err = readBundle(cmd, "diff", domain, args[1]); err != nil {
			return err
		}
	}
	resp, err := fetchDomains(cmd, o, domain)
	if err != nil {
		return err
	}
	d := resp.GetDomains()[0]
	have, err := parse(domain, d.GetBundle())
	if err != nil {
		return fmt.Errorf("trust diff: the server's bundle: %w", err)
	}
	if have == nil {
		return fmt.Errorf("trust diff: the server has no bundle of %s yet", domain)
	}
	from := have
	to := file
	if file == nil {
		if from, err = parse(domain, d.GetPrevious()); err != nil {
			return fmt.Errorf("trust diff: the server's previous bundle: %w", err)
		}
		if to = have; from == nil {
			return fmt.Errorf("trust diff: the server has no previous bundle of %s; name a file to compare with",
				domain)
		}
	}
	gone := without(from.Roots, to.Roots)
	came := without(to.Roots, from.Roots)
	if err := printDiff(cmd.OutOrStdout(), o.Format, from, to, gone, came); err != nil {
		return err
	}
	if len(gone)+len(came) > 0 {
		return cli.Exitf(2, "trust diff: the roots differ")
	}
	return nil
}

// without returns the certificates of all that are not in other.
func without(all, other []*x509.Certificate) []*x509.Certificate {
	return collect.Filter(all, func(c *x509.Certificate) bool { return !slices.ContainsFunc(other, c.Equal) })
}
