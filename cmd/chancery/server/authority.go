package server

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// AuthorityCommand returns `chancery authority`.
func AuthorityCommand(extensions []server.Extension) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{Use: "authority", Short: "Create and show the root and issuer certificates"})
	var file, format, root string
	var selected adminflags.Flags
	init := &cobra.Command{
		Use: "init -c FILE", Short: "Create a root and an issuer, or adopt plugged-in ones", Args: cli.NoArgs,
		Long: "Creates the server's authority document with a new root and issuer, or with the plugged-in issuer in " +
			"the config,\nand writes the roots to roots.pem in the state directory. Existing state is never " +
			"changed.\nIt refuses a plugged-in CA whose ca-crl.pem has revocations that proxies would not enforce.\n" +
			"With --root, the root key stays external: only its certificate is stored, and the issuer comes from " +
			"the\nconfigured parent CA, or from `authority csr` and `authority import`.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, roots, err := loadWithRoots(file, root, extensions)
			if err != nil {
				return err
			}
			if format != "json" {
				return server.InitWithRoots(cmd.Context(), s, roots, cmd.OutOrStdout())
			}
			// The advice and warnings go to standard error, and the result is that of `authority show`.
			if err := server.InitWithRoots(cmd.Context(), s, roots, cmd.ErrOrStderr()); err != nil {
				return err
			}
			return server.Show(cmd.Context(), server.Target{Settings: s}, format, cmd.OutOrStdout())
		},
	}
	init.Flags().StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
	init.Flags().StringVar(&root, "root", "", "PEM certificate of an external root, whose key is not stored here")
	cli.AddFormat(init, &format)
	show := &cobra.Command{
		Use: "show -c FILE|--admin ADDRESS", Short: "Show the authorities of every trust domain", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.LoadTarget(selected.Config, selected.Socket, extensions)
			if err != nil {
				return err
			}
			return server.Show(cmd.Context(), s, format, cmd.OutOrStdout())
		},
	}
	cli.AddFormats(show, &format, "text, json or pem (roots only)", "pem")
	selected.Add(show)
	cmd.AddCommand(init, show, csrCommand(extensions), importCommand(extensions))
	return cmd
}

// csrCommand returns `chancery authority csr`.
func csrCommand(extensions []server.Extension) *cobra.Command {
	var selected adminflags.Flags
	var fresh bool
	var root string
	cmd := &cobra.Command{
		Use: "csr -c FILE|--admin ADDRESS", Short: "Print a CSR for the next issuer, to be signed by an external root",
		Args: cli.NoArgs,
		Long: "Generates the next issuer's key in the configured key store and prints a certificate signing request " +
			"(PEM)\nfor the external CA. The same request is printed until its certificate is imported.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.LoadTarget(selected.Config, selected.Socket, extensions)
			if err != nil {
				return err
			}
			der, err := server.RequestIssuer(cmd.Context(), s, root, fresh)
			if err != nil {
				return err
			}
			return pem.Encode(cmd.OutOrStdout(), &pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
		},
	}
	selected.Add(cmd)
	cmd.Flags().BoolVar(&fresh, "new", false, "discard the pending request and its key, and generate new ones")
	cmd.Flags().StringVar(&root, "root", "",
		"during a rotation, the ID of the root that will sign (default: the one whose issuer is needed sooner)")
	return cmd
}

// importCommand returns `chancery authority import`.
func importCommand(extensions []server.Extension) *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use:   "import -c FILE|--admin ADDRESS CHAIN.pem",
		Short: "Activate an issuer certificate signed by an external root",
		Args:  cli.OneArg,
		Long: "Imports the certificate issued for the request from `authority csr`, followed by any intermediates. " +
			"The key,\nkey usage, path, root, lifetime and lints are checked; an invalid chain changes nothing. A " +
			"running server\nsigns with the new issuer once connected agents have its CRL, or after 10 s at most.",
		RunE: func(cmd *cobra.Command, args []string) error {
			chain, err := readCertificates(args[0])
			if err != nil {
				return err
			}
			chain = pki.LowestFirst(chain)
			s, err := server.LoadTarget(o.Server.Config, o.Server.Socket, extensions)
			if err != nil {
				return err
			}
			domain, hasParent, err := s.Issuing(cmd.Context())
			if err != nil {
				return fmt.Errorf("importing %s: %w", args[0], err)
			}
			resp, err := server.ImportIssuer(cmd.Context(), s, chain)
			if err != nil {
				return fmt.Errorf("importing %s: %w", args[0], err)
			}
			return printImported(cmd.OutOrStdout(), o.Format, o.Server.Again(), domain, resp, hasParent, chain)
		},
	})
}

// importedJSON is the output of `authority import -o json`.
type importedJSON struct {
	Issuer     string     `json:"issuer"`
	NotAfter   time.Time  `json:"notAfter"`
	RenewAfter *time.Time `json:"renewAfter,omitempty"` // absent if a parent CA renews the issuer
	Warnings   []string   `json:"warnings"`
	Rotation   string     `json:"rotation,omitempty"`  // the rotation that will activate it
	SignsAfter time.Time  `json:"signsAfter,omitzero"` // set if it waits for programs that poll their files
}

// printImported describes the new issuer. again holds the flags that select the same server.
func printImported(
	out io.Writer, format, again, domain string, resp *chanceryv1.ImportIssuerResponse, hasParent bool,
	chain []*x509.Certificate,
) error {
	cert := chain[0]
	v := importedJSON{
		Issuer: fmt.Sprintf("%x", pki.KeyID(cert)), NotAfter: cert.NotAfter.UTC(),
		Warnings: append([]string{}, pki.Warnings(domain, chain...)...), Rotation: resp.GetRotation(),
		SignsAfter: rpc.Time(resp.GetSignsAfter()),
	}
	if !hasParent {
		v.RenewAfter = new(cert.NotBefore.Add(cert.NotAfter.Sub(cert.NotBefore) / 2).UTC())
	}
	if format == "json" {
		return process.WriteJSON(out, v)
	}
	state := "is active"
	if v.Rotation != "" {
		state = "will be activated by rotation " + v.Rotation + ","
	} else if !v.SignsAfter.IsZero() {
		state = "signs after " + text.Time(v.SignsAfter) + ", when programs that poll their files have its CRL,"
	}
	fmt.Fprintf(out, "Issuer %s %s and expires at %s.\n", v.Issuer, state, text.Time(v.NotAfter))
	for _, warning := range v.Warnings {
		fmt.Fprintf(out, "Warning: %s.\n", warning)
	}
	if v.RenewAfter != nil {
		fmt.Fprintf(out, "Renew it after %s: run `chancery authority csr%s`, then import the certificate.\n",
			text.Time(*v.RenewAfter), again)
	}
	return nil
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
func loadWithRoots(file, root string, extensions []server.Extension) (*server.Settings, []*x509.Certificate, error) {
	s, err := server.Load(file, extensions)
	if err != nil || root == "" {
		return s, nil, err
	}
	roots, err := readCertificates(root)
	if err != nil {
		return nil, nil, fmt.Errorf("--root: %w", err)
	}
	return s, roots, nil
}
