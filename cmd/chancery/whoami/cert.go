package whoami

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

type createOptions struct {
	adminflags.Options
	dir, csr string
	keyType  string
	ttl      time.Duration
	madeKey  bool // the command has generated the directory's key
}

// CertCommand returns `chancery admin-cert`.
func CertCommand() *cobra.Command {
	var o createOptions
	create := o.AddTo(&cobra.Command{
		Use: "create SPIFFE-ID --write DIR", Short: "Issue a certificate for an admin or viewer", Args: cli.OneArg,
		Long: "Issues a short-lived client certificate for an identity in the server's admins, viewers or scopes;\n" +
			"its path, such as /admin/alice, is enough. DIR receives svid.pem, bundle.pem and, without --csr,\n" +
			"svid_key.pem. A key that is already there is kept, so the same command renews the certificate.\n\n" +
			"A rotation waits until each such certificate has expired or its holder has run a command, which\n" +
			"updates DIR.",
		RunE: func(cmd *cobra.Command, args []string) error {
			return cli.Prefix("admin-cert create", o.create(cmd, strings.TrimSpace(args[0])))
		},
	})
	create.Flags().StringVar(&o.dir, "write", "", "directory for the credentials (required)")
	create.Flags().StringVar(&o.csr, "csr", "", "certificate request (PEM) of a person who keeps their own key")
	create.Flags().StringVar(&o.keyType, "key-type", "",
		"type of a new key, such as p384 or rsa (default: that of SVIDs)")
	cli.AddDuration(create, &o.ttl, "ttl", 0, "lifetime, at most profile.maxTTL (default: profile.defaultTTL)")
	create.MarkFlagsMutuallyExclusive("csr", "key-type")
	_ = create.MarkFlagDirname("write")
	return cli.NewGroup(&cobra.Command{Use: "admin-cert", Short: "Issue certificates for remote administration"},
		create)
}

func (o *createOptions) create(cmd *cobra.Command, identity string) error {
	if o.dir == "" {
		return errors.New("--write is missing; name a directory for the credentials")
	}
	id, err := trust.ParseID(identity)
	if strings.HasPrefix(identity, "/") {
		id, err = trust.ParseID("spiffe://trust-domain" + identity) // a placeholder; only the path is used
	}
	if err != nil {
		return fmt.Errorf("%w; give a SPIFFE ID or its path, such as /admin/alice", err)
	}
	if _, err := o.Server.Path(cmd.Context()); err != nil { // before anything is written
		return err
	}
	request, err := o.request(cmd.Context(), id)
	if err != nil {
		return err
	}
	response, err := call(cmd.Context(), &o.Server, adminv1.AccessClient.IssueAdminCertificate,
		&adminv1.IssueAdminCertificateRequest{Identity: identity, Csr: request.Raw, Ttl: durationpb.New(o.ttl)})
	if err != nil && o.madeKey { // the next attempt may need another type
		return errors.Join(err, os.Remove(client.Directory(o.dir).KeyFile()))
	} else if err != nil {
		return err
	}
	leaf, err := client.Directory(o.dir).Write(response, request.PublicKey)
	if err != nil {
		return err
	}
	return o.print(cmd.OutOrStdout(), leaf, response.GetRole())
}

// request prepares the directory, so that no certificate is issued that cannot be stored, and returns the CSR.
func (o *createOptions) request(ctx context.Context, id trust.ID) (request *x509.CertificateRequest, err error) {
	if o.csr != "" {
		if request, err = client.ReadFile(o.csr, parseCSR); err != nil {
			return nil, fmt.Errorf("--csr: %w", err)
		}
	}
	dir := client.Directory(o.dir)
	old, key, err := dir.Prepare()
	switch {
	case err != nil:
		return nil, fmt.Errorf("--write: %w", err)
	case old != nil && (len(old.URIs) != 1 || old.URIs[0].Path != id.Path()):
		return nil, fmt.Errorf("--write: %s has the credentials of another identity; choose another directory", dir)
	case request != nil && key != nil && !trust.SameKey(key.Public(), request.PublicKey):
		return nil, fmt.Errorf("--write: %s is not the key of the CSR; choose another directory", dir.KeyFile())
	case o.keyType != "" && key != nil && !hasType(key, o.keyType):
		return nil, fmt.Errorf("--key-type: %s has another type; choose another directory", dir.KeyFile())
	case request != nil:
		return request, nil
	case key == nil:
		if key, err = cli.GenerateKey(ctx, o.keyType, o.Server.Path); err != nil {
			return nil, err
		}
		if err := dir.WriteKey(key); err != nil {
			return nil, err
		}
		o.madeKey = true
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificateRequest(der)
}

func hasType(key crypto.Signer, name string) bool {
	have, _ := ca.TypeOf(key.Public())
	return string(have) == name
}

func parseCSR(data []byte) (*x509.CertificateRequest, error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		if request, asDER := x509.ParseCertificateRequest(data); asDER == nil {
			return request, nil
		}
		return nil, err
	}
	for _, block := range blocks {
		if strings.HasSuffix(block.Type, "CERTIFICATE REQUEST") {
			return x509.ParseCertificateRequest(block.Bytes)
		}
	}
	return nil, errors.New("no CERTIFICATE REQUEST found")
}

func (o *createOptions) print(out io.Writer, leaf *x509.Certificate, role string) error {
	id := leaf.URIs[0].String()
	serial := fmt.Sprintf("%x", leaf.SerialNumber.Bytes())
	result := map[string]any{"spiffeId": id, "role": role, "serial": serial, "notAfter": leaf.NotAfter, "dir": o.dir}
	next := "Use it with --admin tls://HOST:PORT --admin-credentials " + o.dir
	if o.csr != "" {
		next = "Send the directory to its holder, who adds the key as svid_key.pem and names it in --admin-credentials."
	}
	return cli.Printf(out, o.Format, result,
		"Wrote the certificate of %s (%s) to %s.\nIt has serial %s and expires at %s.\n%s\n",
		id, role, o.dir, serial, text.Time(leaf.NotAfter), next)
}
