package downstream

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/cmd/chancery/rotate"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
)

// invitation is what a cluster needs to join, and the output of -o json.
type invitation struct {
	Name           string    `json:"name"`
	Server         string    `json:"server"`
	TrustDomain    string    `json:"trustDomain"`
	BundleKey      string    `json:"bundleKey"`
	Root           string    `json:"root"` // PEM
	IssuerLifetime string    `json:"issuerLifetime"`
	JoinToken      string    `json:"joinToken"`
	Expires        time.Time `json:"expires"`
	SharesJWTKeys  bool      `json:"sharesJWTKeys"`
}

// addFlags holds the flags of `downstream add`.
type addFlags struct {
	cmd             *cobra.Command
	server, newRoot string
	ttl, lifetime   time.Duration
	replace, stolen bool
}

func addCommand() *cobra.Command {
	var o adminflags.Options
	cmd := &cobra.Command{
		Use:   "add -c FILE|--admin ADDRESS NAME --server HOST:PORT",
		Short: "Let a cluster join, and print its Helm values",
		Long: "Prints the values with which the chart installs a CA that follows this one. They hold a join token that\n" +
			"works once. Whoever uses it first can issue any identity, so keep the values secret until the cluster\n" +
			"has joined. See docs/clusters/layouts.md.\n" + shareRisk + "\n" +
			"--stolen cannot be undone. If the thief has the cluster's state, first recover the cluster, as\n" +
			"docs/security/stolen-server.md describes.",
		Example: "  chancery downstream add east --server ca.example.org:8443 > east.yaml",
		Args:    cli.OneArg,
	}
	a := &addFlags{cmd: cmd}
	flags := cmd.Flags()
	flags.StringVar(&a.server, "server", "", "address at which the cluster reaches this CA's gRPC port (required)")
	cli.AddDuration(cmd, &a.ttl, "ttl", 24*time.Hour, "lifetime of the join token, at most 720h")
	cli.AddDuration(cmd, &a.lifetime, "issuer-lifetime", ca.DefaultIssuerTTL,
		"lifetime of the cluster's issuers; it works without this CA for half of that or more")
	flags.BoolVar(&a.replace, "replace", false, "refuse the CA that has joined under this name, from now on")
	flags.BoolVar(&a.stolen, "stolen", false,
		"the cluster's keys were stolen: --replace, and start a rotation of the root for a compromised key")
	flags.StringVar(&a.newRoot, "new-root", "",
		"with --stolen, the next root: generate, a certificate file or sha256:HEX")
	flags.Bool(shareFlag, false, shareUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkServer(a.server); err != nil {
			return err
		}
		rotation, err := stolenRotation(cmd, a.stolen, a.newRoot)
		if err != nil {
			return err
		}
		if err := action(a.add).run(cmd, &o, args); err != nil || !a.stolen {
			return err
		}
		return replaceRoot(cmd, &o.Server, rotation)
	}
	return o.AddTo(cmd)
}

// add is the action that invites a cluster.
func (a *addFlags) add(ctx context.Context, c adminv1.DownstreamClient, args []string, out io.Writer,
	format string) error {
	cmd := a.cmd
	resp, err := c.AddDownstream(ctx, &adminv1.AddDownstreamRequest{
		Name: args[0], TokenLifetime: durationpb.New(a.ttl), IssuerLifetime: durationpb.New(a.lifetime),
		Replace: a.replace || a.stolen, ShareJwtKeys: choice(cmd, shareFlag),
		KeepIssuerLifetime: !cmd.Flags().Changed("issuer-lifetime"),
	})
	if err != nil {
		return err
	}
	i := invitation{
		Name: args[0], Server: a.server, TrustDomain: resp.GetTrustDomain(), BundleKey: resp.GetPin(),
		Root:           string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: resp.GetRoot()})),
		IssuerLifetime: text.FlagValue(resp.GetIssuerLifetime().AsDuration()), JoinToken: resp.GetJoinToken(),
		Expires: resp.GetExpires().AsTime(), SharesJWTKeys: resp.GetSharesJwtKeys(),
	}
	if i.SharesJWTKeys || cmd.Flags().Changed(shareFlag) {
		defer printSharing(cmd.ErrOrStderr(), i.Name, i.SharesJWTKeys)
	}
	if format == "json" {
		return process.WriteJSON(out, i)
	}
	if _, err := io.WriteString(out, i.values()); err != nil {
		return fmt.Errorf("writing the values: %w; run the command again", err)
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Cluster %s may join until %s. Install the chart there with these values, "+
		"or on a host put joinToken into parent.chancery.joinTokenFile.\n", i.Name, text.Time(i.Expires))
	return nil
}

// replaceRoot starts the rotation of the root, after which the cluster's stolen issuer is no longer trusted. It has no
// deadline, because the cluster cannot follow it before it has the new values.
func replaceRoot(cmd *cobra.Command, parent *adminflags.Flags, q *chanceryv1.StartRotationRequest) error {
	started, err := cli.Call(cmd.Context(), parent.Path, callTimeout, chanceryv1.NewAdminClient,
		chanceryv1.AdminClient.StartRotation, q)
	if err != nil {
		return fmt.Errorf("downstream add: the values are valid, and copies of the cluster are shut out, but its issuer "+
			"works until you run %s: %w", advice.StolenRootOrIssuer, err)
	}
	fmt.Fprintln(cmd.ErrOrStderr(), "A rotation of the root has started, and waits until the cluster has the new values. "+
		"The stolen issuer works until it is done.\n`chancery status` shows the next step. If the thief has the "+
		"cluster's state, recover the cluster before you give it the values: "+
		cli.LinkDocs("docs/security/stolen-server.md"))
	for _, note := range started.GetNotes() {
		fmt.Fprintln(cmd.ErrOrStderr(), "Note:", process.Printable(note))
	}
	return nil
}

// checkServer validates --server as an address in a config. It also refuses one that only a listener can use, such as
// 0.0.0.0:8443.
func checkServer(address string) error {
	if address == "" {
		return errors.New("--server is required: the address at which the cluster reaches this CA, such as " +
			"ca.example.org:8443")
	}
	if err := config.CheckAddress("--server", address); err != nil {
		return err
	}
	if host, port, _ := net.SplitHostPort(address); host == "" || port == "0" || net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("--server: another cluster cannot connect to %q; name a host and a port", address)
	}
	return nil
}

// values returns the chart's values. They leave cluster.name alone, which an existing installation must keep.
func (i invitation) values() string {
	return fmt.Sprintf(`# Helm values for the cluster %[1]s. The join token works once, until %[2]s.
trustDomain: %[3]q
server:
  joinToken: %[4]q
  config:
    parent:
      lifetime: %[5]q
      chancery:
        server: %[6]q
        cluster: %[1]q
        bundleKey: %[7]q
        joinTokenFile: /etc/chancery/join/token
  rootFile: /etc/chancery/config/parent-root.pem
  configFiles:
    parent-root.pem: |
      %[8]s
`, i.Name, text.Time(i.Expires), i.TrustDomain, i.JoinToken, i.IssuerLifetime, i.Server, i.BundleKey,
		strings.ReplaceAll(strings.TrimSpace(i.Root), "\n", "\n      "))
}

// stolenRotation returns the rotation that `add --stolen` starts. With --new-root it declares only an issuer stolen,
// so that an external root can be readmitted later.
func stolenRotation(cmd *cobra.Command, stolen bool, newRoot string) (*chanceryv1.StartRotationRequest, error) {
	q := &chanceryv1.StartRotationRequest{Kind: string(document.KindRoot), Reason: string(document.ReasonCompromised)}
	switch {
	case !cmd.Flags().Changed("new-root"):
		return q, nil
	case !stolen:
		return nil, errors.New("--new-root needs --stolen")
	}
	q.Kind = string(document.KindIssuer)
	return q, rotate.SetNewRoot(q, newRoot, true)
}
