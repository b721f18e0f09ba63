package server

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/server"
	"github.com/chancery-project/chancery/trust"
)

// AuthorityCommand returns `chancery authority`.
func AuthorityCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "authority", Short: "Make and show the authorities of a server", Args: cli.Group, RunE: cli.Help}
	var file, format, root string
	init := &cobra.Command{
		Use: "init -c FILE", Short: "Make root and issuer, or adopt plugged-in ones", Args: cli.NoArgs,
		Long: "Makes the authority document of the server whose config is given: with a new root and issuer, or, where the config\n" +
			"names a plugged-in issuer, with that. Writes the roots to roots.pem beside the state. Nothing that exists is changed.\n" +
			"With --root, the root is kept elsewhere: only its certificate is taken, and the issuer comes from the config's parent,\n" +
			"or by `authority csr` and `authority import`.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, roots, err := loadWithRoots(file, root)
			if err != nil {
				return err
			}
			return server.InitWithRoots(cmd.Context(), s, roots, cmd.OutOrStdout())
		},
	}
	init.Flags().StringVar(&root, "root", "", "PEM file with the certificate of a root whose key is kept elsewhere")
	show := &cobra.Command{
		Use: "show -c FILE", Short: "Show the authorities of every trust domain", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := process.CheckFormat(format, "text", "json", "pem"); err != nil {
				return err
			}
			s, err := server.Load(file)
			if err != nil {
				return err
			}
			return server.Show(cmd.Context(), s, format, cmd.OutOrStdout())
		},
	}
	show.Flags().StringVarP(&format, "output", "o", "text", "text, json or pem (roots only)")
	for _, sub := range []*cobra.Command{init, show, csrCommand(&file), importCommand(&file)} {
		sub.Flags().StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
		cmd.AddCommand(sub)
	}
	return cmd
}

// csrCommand returns `chancery authority csr`.
func csrCommand(file *string) *cobra.Command {
	var fresh bool
	cmd := &cobra.Command{
		Use: "csr -c FILE", Short: "Print a request for the next issuer's certificate, for a root that is kept elsewhere", Args: cli.NoArgs,
		Long: "Makes the key of the next issuer, where the config says that keys lie, and prints a certificate signing request (PEM)\n" +
			"for the CA that keeps the root. The same request is printed again until its certificate is imported.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.Load(*file)
			if err != nil {
				return err
			}
			der, err := server.RequestIssuer(cmd.Context(), s, fresh)
			if err != nil {
				return err
			}
			return pem.Encode(cmd.OutOrStdout(), &pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
		},
	}
	cmd.Flags().BoolVar(&fresh, "new", false, "drop an open request and its key, and make new ones")
	return cmd
}

// importCommand returns `chancery authority import`.
func importCommand(file *string) *cobra.Command {
	return &cobra.Command{
		Use: "import -c FILE CHAIN.pem", Short: "Take an issuer's certificate that was signed elsewhere into use", Args: cli.OneArg,
		Long: "Takes the certificate that the request of `authority csr` was answered with, followed by those between it and the root,\n" +
			"if there are any. The chain is checked as a whole: key, usage, path, root, lifetime, lints. One that fails changes nothing.\n" +
			"A server that runs signs with the new issuer once connected agents have its CRL, after 10 s at the latest.",
		RunE: func(cmd *cobra.Command, args []string) error {
			chain, err := readCertificates(args[0])
			if err != nil {
				return err
			}
			chain = pki.LowestFirst(chain)
			s, err := server.Load(*file)
			if err != nil {
				return err
			}
			if err := server.ImportIssuer(cmd.Context(), s, chain); err != nil {
				return fmt.Errorf("importing %s: %w", args[0], err)
			}
			out, cert := cmd.OutOrStdout(), chain[0]
			fmt.Fprintf(out, "Issuer %x is active, until %s.\n", pki.KeyID(cert), cert.NotAfter.UTC().Format(time.RFC3339))
			for _, warning := range pki.Warnings(s.Domain().String(), chain...) {
				fmt.Fprintf(out, "Warning: %s.\n", warning)
			}
			if s.HasParent() {
				return nil
			}
			half := cert.NotBefore.Add(cert.NotAfter.Sub(cert.NotBefore) / 2)
			fmt.Fprintf(out, "It should be renewed from %s on: `chancery authority csr -c %s`, and import.\n", half.UTC().Format(time.RFC3339), *file)
			return nil
		},
	}
}

// readCertificates reads a PEM file of certificates.
func readCertificates(path string) ([]*x509.Certificate, error) {
	data, err := pki.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("reading certificates: %w", err)
	}
	certs, err := trust.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("reading certificates from %s: %w", path, err)
	}
	return certs, nil
}

// loadWithRoots reads a config and, if it is set, the file of --root.
func loadWithRoots(file, root string) (*server.Settings, []*x509.Certificate, error) {
	s, err := server.Load(file)
	if err != nil || root == "" {
		return s, nil, err
	}
	roots, err := readCertificates(root)
	if err != nil {
		return nil, nil, fmt.Errorf("--root: %w", err)
	}
	return s, roots, nil
}
