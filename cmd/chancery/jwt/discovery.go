package jwt

import (
	"errors"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
)

func discoveryCommand() *cobra.Command {
	return &cobra.Command{
		Use: "discovery DIRECTORY", Short: "Write the OIDC discovery documents as static files", Args: cli.OneArg,
		Long: "Writes .well-known/openid-configuration and .well-known/jwks.json below DIRECTORY, for a bucket or a\n" +
			"web server at the URL in jwt.issuer. At a parent, they have the keys of the whole fleet. Repeat the\n" +
			"command and the upload at least every jwt.discovery.maxAge, and after a taint.",
		Example: "  chancery jwt discovery ./site",
	}
}

func (o *options) discovery(cmd *cobra.Command, args []string) error {
	if args[0] == "" {
		return errors.New("the name of the directory is empty")
	}
	list, err := call(cmd.Context(), o, adminv1.JWTKeysClient.ListJWTKeys, &adminv1.ListJWTKeysRequest{Discovery: true})
	if err != nil {
		return err
	}
	d := list.GetDiscovery()
	dir := filepath.Join(args[0], ".well-known")
	files := []string{filepath.Join(dir, "jwks.json"), filepath.Join(dir, "openid-configuration")}
	if err := sys.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for i, data := range [][]byte{d.GetJwks(), d.GetConfiguration()} {
		if err := process.ReplaceFile(files[i], data, 0o644); err != nil {
			return err
		}
	}
	result := map[string]any{
		"issuer": d.GetIssuer(), "keys": d.GetKeys(), "files": files, "maxAgeSeconds": d.GetMaxAge().GetSeconds(),
	}
	return cli.Printf(cmd.OutOrStdout(), o.Format, result,
		"Wrote %s to %s.\nServe %s at %s, as application/json, and repeat this every %s.\n",
		text.Count(d.GetKeys(), "key"), dir, args[0], process.Printable(d.GetIssuer()),
		text.FlagValue(d.GetMaxAge().AsDuration()))
}
