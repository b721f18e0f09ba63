package svid

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust"
)

// mintFlags holds the flags of `svid mint`.
type mintFlags struct {
	server               adminflags.Flags
	request              adminv1.MintSVIDRequest
	dir, keyType, format string
	ttl                  time.Duration
	jwt                  bool
}

func mintCommand() *cobra.Command {
	f := new(mintFlags)
	cmd := &cobra.Command{
		Use:   "mint SPIFFE-ID --write DIR|--jwt --audience NAME -c FILE|--admin ADDRESS",
		Short: "Issue a short-lived SVID for a test, without an agent", Args: cli.OneArg,
		Long: "Writes svid.pem, svid_key.pem and bundle.pem to DIR, or prints a JWT-SVID. The ID may be only a path.\n" +
			"The rules and scopes of registrations apply, and the IDs of servers, agents, brokers and admins are\n" +
			"refused. The SVID is logged, and cannot be renewed. A rotation waits until it has expired.\n" +
			"A scope without machines or groups may mint only if the server's config sets scopes[].mint.",
		Example: "  chancery svid mint /shop/web --write web --dns-name web.example.org\n" +
			"  chancery svid mint /shop/web --jwt --audience billing",
		RunE: func(cmd *cobra.Command, args []string) error {
			f.request.SpiffeId = strings.TrimSpace(args[0])
			f.request.Ttl = durationpb.New(f.ttl)
			mint := f.certificate
			if len(f.request.Audiences) > 0 {
				mint = f.token
			}
			return cli.Prefix("svid mint", mint(cmd))
		},
	}
	f.server.Add(cmd)
	cli.AddFormat(cmd, &f.format)
	cli.AddDuration(cmd, &f.ttl, "ttl", 0, "lifetime, at most 1h; profile.maxTTL or jwt.maxTTL may shorten it (default: 10m)")
	flags := cmd.Flags()
	flags.StringVar(&f.dir, "write", "", "directory for an X.509-SVID")
	flags.StringSliceVar(&f.request.DnsNames, "dns-name", nil, "DNS name to add to the certificate (repeatable)")
	flags.StringVar(&f.request.CommonName, "common-name", "", "common name of the certificate")
	flags.StringVar(&f.keyType, "key-type", "", "type of the key, such as p384 or rsa (default: that of SVIDs)")
	flags.BoolVar(&f.jwt, "jwt", false, "print a JWT-SVID")
	flags.StringArrayVar(&f.request.Audiences, "audience", nil, "audience of the JWT-SVID (repeatable)")
	cmd.MarkFlagsRequiredTogether("jwt", "audience")
	for _, name := range []string{"write", "dns-name", "common-name", "key-type"} {
		cmd.MarkFlagsMutuallyExclusive("jwt", name)
	}
	return cmd
}

func (f *mintFlags) call(ctx context.Context) (*adminv1.MintedSVID, error) {
	return cli.Call(ctx, f.server.Path, time.Minute, adminv1.NewMintClient, adminv1.MintClient.MintSVID, &f.request)
}

// token mints a JWT-SVID and prints it.
func (f *mintFlags) token(cmd *cobra.Command) error {
	minted, err := f.call(cmd.Context())
	if err != nil {
		return err
	}
	expires := text.Time(minted.GetExpires().AsTime())
	fmt.Fprintf(cmd.ErrOrStderr(), "The token expires at %s. It delays no rotation, and cannot be revoked.\n", expires)
	if f.format == "json" {
		return process.WriteJSON(cmd.OutOrStdout(),
			map[string]string{"spiffeId": minted.GetSpiffeId(), "notAfter": expires, "token": minted.GetToken()})
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), minted.GetToken())
	return err
}

// certificate generates a key, has an X.509-SVID minted for it, and writes both to the directory.
func (f *mintFlags) certificate(cmd *cobra.Command) error {
	if err := f.prepareDirectory(); err != nil {
		return err
	}
	key, err := cli.GenerateKey(cmd.Context(), f.keyType, f.server.Path)
	if err != nil {
		return err
	}
	f.request.Csr, err = x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key)
	if err != nil {
		return err
	}
	minted, err := f.call(cmd.Context())
	if err != nil && strings.Contains(err.Error(), `"localhost" is reserved`) {
		return fmt.Errorf("%w; for a local test, mint a name such as web.test, and make the client resolve it, as "+
			"`curl --resolve web.test:PORT:127.0.0.1` does", err)
	} else if err != nil {
		return err
	}
	dir := client.Directory(f.dir)
	leaf, err := dir.Write(&adminv1.AdminCertificate{Chain: minted.GetChain(), Roots: minted.GetRoots()}, key.Public())
	if err == nil {
		err = dir.WriteKey(key)
	}
	if err != nil {
		return err
	}
	serial := hex.EncodeToString(leaf.SerialNumber.Bytes())
	if f.format == "json" {
		return process.WriteJSON(cmd.OutOrStdout(),
			map[string]any{"spiffeId": minted.GetSpiffeId(), "notAfter": leaf.NotAfter, "serial": serial, "dir": f.dir})
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "Wrote an SVID of %s with serial %s to %s.\n"+
		"It expires at %s, and cannot be renewed.\nNothing updates these files, so a rotation waits until then.\n",
		minted.GetSpiffeId(), serial, f.dir, text.Time(leaf.NotAfter))
	return err
}

// prepareDirectory creates the directory of --write. It refuses one with files that this command has not written.
func (f *mintFlags) prepareDirectory() error {
	if f.dir == "" {
		return errors.New("specify --write DIR, or --jwt --audience NAME")
	}
	chain, _ := client.ReadFile(filepath.Join(f.dir, "svid.pem"), trust.ParseCertificates)
	minted := len(chain) > 0 && ca.IsMinted(chain[0])
	for _, name := range []string{"svid.pem", "svid_key.pem", "bundle.pem"} {
		if _, err := os.Lstat(filepath.Join(f.dir, name)); err == nil && !minted {
			return fmt.Errorf("%s has a %s that was not minted; choose another directory", f.dir, name)
		}
	}
	return sys.MkdirAll(f.dir, 0o700)
}
