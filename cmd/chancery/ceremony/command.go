// Package ceremony implements `chancery authority ceremony`, which creates authorities from one reviewed file, and
// `chancery authority import-profile`, which converts cfssl signing profiles.
package ceremony

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/ceremony"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/process"
)

// Command returns `chancery authority ceremony`.
func Command() *cobra.Command {
	var file, format string
	var sign bool
	cmd := &cobra.Command{
		Use:   "ceremony -c FILE [--sign]",
		Short: "Create roots, issuers, cross-certificates and CRLs from one reviewed file",
		Args:  cli.NoArgs,
		Long: "Checks and lints every certificate and CRL in the ceremony file and prints their contents. This is a " +
			"dry run\nunless --sign is given. With --sign, they are printed with their serial numbers, signed, and " +
			"written\natomically to the output directory. See docs/security/ceremony.md for a walkthrough.\n\n" +
			"With --sign and -o json, one report is printed after the results have been written.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return run(cmd.Context(), file, format, sign, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "ceremony file (YAML)")
	cmd.Flags().BoolVar(&sign, "sign", false, "sign and write the results after printing the plan")
	cli.AddFormat(cmd, &format)
	return cmd
}

func run(ctx context.Context, file, format string, sign bool, out, stderr io.Writer) (err error) {
	data, err := config.Read(file)
	if err != nil {
		return err
	}
	var c ceremony.Config
	if err := config.Decode(data, &c); err != nil {
		return fmt.Errorf("ceremony %s: %w", file, err)
	}
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return fmt.Errorf("finding the directory of %s: %w", file, err)
	}
	sum := sha256.Sum256(data)
	o := ceremony.Options{Dir: dir, Digest: hex.EncodeToString(sum[:]), Actor: process.OwnUser()}
	// Plan without a log first, so that a rejected ceremony does not even create an audit log.
	plan, err := ceremony.NewPlan(c, o)
	if err != nil {
		return fmt.Errorf("ceremony %s: %w", file, err)
	}
	if !sign {
		if format == "json" {
			return process.WriteJSON(out, plan.Report())
		}
		return plan.Print(out)
	}
	if err := config.Absolute(file, &c.AuditLog); err != nil {
		return err
	}
	o.Log, err = audit.Open(c.AuditLog)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.Log.Close()) }()
	if plan, err = ceremony.NewPlan(c, o); err != nil {
		return fmt.Errorf("ceremony %s: %w", file, err)
	}
	if format == "text" {
		if err := plan.Print(out); err != nil {
			return err
		}
	} else { // the report follows the signatures
		for _, warning := range plan.Report().Warnings {
			fmt.Fprintf(stderr, "Warning: %s.\n", warning)
		}
	}
	if err := plan.Sign(ctx); err != nil {
		return fmt.Errorf("ceremony %s: %w", file, err)
	}
	if format == "json" {
		if err := process.WriteJSON(out, plan.Report()); err != nil {
			return fmt.Errorf("ceremony %s was signed into %s, but printing the report failed: %w", file, c.Output, err)
		}
		return nil
	}
	_, err = fmt.Fprintf(out, "\nSigned. The results are in %s.\n", c.Output)
	return err
}
