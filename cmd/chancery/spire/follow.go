package spire

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func followCommand(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "follow [FILE] [--url URL]", Short: "Trust SPIRE's roots and JWT keys", Args: cli.MaybeOneArg,
		Long: "Adds SPIRE's roots and JWT keys to the bundles that workloads get. They never sign, and make\n" +
			"nobody an admin. FILE is the output of `spire-server bundle show -format spiffe`, roots in PEM, or -\n" +
			"for standard input. With --url, the leader also fetches SPIRE's bundle endpoint every minute, and FILE\n" +
			"verifies the first fetch. Without arguments, the endpoint is fetched now.\n" +
			"While SPIRE's bundle is followed, proxies get no CRLs.",
		RunE: o.follow,
	}
	f := cmd.Flags()
	f.StringVar(&o.url, "url", "", "SPIRE's bundle endpoint; an empty value stops fetching")
	f.StringVar(&o.profile, "profile", "", "https_spiffe (default) or https_web")
	f.StringVar(&o.endpointID, "endpoint-id", "",
		"the endpoint's SPIFFE ID (default spiffe://TRUST_DOMAIN/spire/server)")
	f.StringVar(&o.webRoots, "web-roots", "", "a PEM file that verifies an https_web endpoint (default: system roots)")
	f.BoolVar(&o.watch, "watch", false, "keep running, and send FILE whenever it changes")
	f.BoolVar(&o.force, "force", false, "accept a lower sequence number, or roots that name another trust domain")
	return cmd
}

func (o *options) follow(cmd *cobra.Command, args []string) (err error) {
	q := &adminv1.FollowBundleRequest{Force: o.force}
	switch {
	case o.url == "" && o.profile+o.endpointID+o.webRoots != "":
		return errors.New("--profile, --endpoint-id and --web-roots need --url")
	case o.watch && (len(args) == 0 || args[0] == "-" || infile.Inherited(args[0])):
		return errors.New("--watch needs a regular file")
	case len(args) > 0:
		q.Bundle, err = infile.ReadOrStdin(args[0], cmd.InOrStdin(), spiffebundle.MaxBytes)
	}
	if err != nil {
		return err
	}
	if len(args) > 0 && len(q.Bundle) == 0 {
		return fmt.Errorf("%s is empty", args[0])
	}
	if cmd.Flags().Changed("url") {
		q.Endpoint = &adminv1.FollowedEndpoint{Url: o.url, Profile: o.profile, SpiffeId: o.endpointID}
	}
	if o.webRoots != "" {
		roots, err := client.ReadFile(o.webRoots, trust.ParseCertificates)
		if err != nil {
			return fmt.Errorf("--web-roots: %w", err)
		}
		q.Endpoint.Roots = string(trust.EncodeCertificates(roots...))
	}
	st, err := call(cmd.Context(), o, adminv1.SPIREClient.FollowBundle, q)
	if err != nil {
		return err
	}
	if err := printStatus(cmd.OutOrStdout(), o.Format, st); err != nil || !o.watch {
		return err
	}
	sent := q.Bundle
	return o.keepUp(cmd, func(ctx context.Context, _ *adminv1.FollowedStatus) (*adminv1.FollowedStatus, error) {
		data, err := infile.Read(args[0], spiffebundle.MaxBytes)
		if err != nil || len(data) == 0 || bytes.Equal(data, sent) { // it is empty while it is being rewritten
			return nil, err
		}
		st, err := o.update(ctx, data)
		if err == nil {
			sent = data
		}
		return st, err
	})
}

// update replaces the followed bundle, unless it was dropped.
func (o *options) update(ctx context.Context, bundle []byte) (*adminv1.FollowedStatus, error) {
	return call(ctx, o, adminv1.SPIREClient.FollowBundle,
		&adminv1.FollowBundleRequest{Bundle: bundle, UpdateOnly: true})
}
