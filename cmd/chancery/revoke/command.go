package revoke

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminflags"
)

const incompleteHelp = "Exit code 2 (INCOMPLETE): the revocation is stored, but a replica or a connected agent has " +
	"not confirmed it,\na log was not searched, a certificate is not on the published CRLs, or the proxies' CRL is " +
	"held back until\n`siblings` is set. The output names each replica that could not be asked."

// Command returns `chancery revoke`.
func Command() *cobra.Command {
	var o adminflags.Options
	var ask options
	cmd := o.AddTo(&cobra.Command{
		Use:   "revoke SERIAL|SPIFFE-ID|--issued-before T|--node N [--dry-run] -c FILE|--admin ADDRESS",
		Short: "Revoke certificates and identities",
		Long: "Revokes a certificate by serial (hex), all certificates of a SPIFFE ID, all issued before a time, or " +
			"all issued to\nthe pods of a node. The last two can be combined. --dry-run prints what would be revoked " +
			"and changes nothing.\nA path, such as /billing, stands for that SPIFFE ID in the server's trust " +
			"domain.\n\n" +
			"Revoked certificates are added to the CRLs, which agents receive immediately, and cannot be used for " +
			"renewal.\nA revoked SPIFFE ID gets no certificates until `chancery restore`, and agents refuse its " +
			"JWT-SVIDs. In the\nother cases, a workload with a valid token gets a new certificate.\n\n" +
			"Chancery's proxies close a revoked certificate's connections at both ends within 30 s. They close none " +
			"for a\nserial with the reason superseded, or for --issued-before alone. With --reason keyCompromise, " +
			"--issued-before\nalso closes honest connections, spread over 15 s. --dry-run says which applies.\n" +
			"docs/operate/revocation.md describes enforcement.\n\n" +
			incompleteHelp,
		Args: cli.MaybeOneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := ask.request(args, time.Now())
			if err != nil {
				return fmt.Errorf("revoke: %w", err)
			}
			if p := req.GetPredicate(); p.GetSpiffeId() != "" {
				p.SpiffeId, err = cli.FullID(cmd.Context(), p.GetSpiffeId(), o.Server.Path)
				if err != nil {
					return fmt.Errorf("revoke: %w", err)
				}
			}
			if ask.wait > distribute.MaxWait && !ask.dryRun {
				fmt.Fprintf(cmd.ErrOrStderr(), "Warning: --wait is limited to %s; `chancery revoke list` shows later "+
					"acknowledgments\n", distribute.MaxWait)
			}
			resp, delivery, err := send(cmd.Context(), &o.Server, req)
			if err != nil {
				return fmt.Errorf("revoke: %w", err)
			}
			warnIfNoMatch(cmd.ErrOrStderr(), req, resp)
			return printRevoked(cmd.OutOrStdout(), o.Format, req, resp, delivery)
		},
	})
	cmd.Flags().BoolVar(&ask.dryRun, "dry-run", false, "only print what would be revoked")
	cmd.Flags().StringVar(&ask.before, "issued-before", "",
		"revoke certificates issued before this time: RFC 3339, a date, or a duration ago such as 2h or 7d")
	cmd.Flags().StringVar(&ask.node, "node", "",
		"revoke certificates issued to the pods of a node: CLUSTER/NODE, or NODE if there is one cluster; "+
			"for a machine, @machines/NAME")
	cmd.Flags().StringVar(&ask.reason, "reason", "", strings.Join(distribute.Reasons(), ", ")+
		" (default: unspecified)")
	cli.AddDuration(cmd, &ask.wait, "wait", client.DefaultRevokeWait,
		"how long to wait for replicas and agents, at most 30s")
	cmd.AddCommand(listCommand())
	return cmd
}

// send makes a revocation, or its dry run. It then asks every replica for the warnings that only that replica can give:
// its clients that must restart, and whether the revoked node runs a server.
func send(
	ctx context.Context, server *adminflags.Flags, req *chanceryv1.RevokeRequest,
) (*chanceryv1.RevokeResponse, client.Delivery, error) {
	address, err := server.Path(ctx)
	if err != nil {
		return nil, client.Delivery{}, err
	}
	if req.GetDryRun() {
		return client.PlanRevocation(ctx, address, req)
	}
	resp, delivery, err := client.Revoke(ctx, address, req)
	if err == nil { // each replica knows only its own clients
		var named []string
		if len(resp.Warnings) > 0 {
			named = []string{delivery.First}
		}
		resp.Warnings = append(resp.Warnings, restarts(ctx, server, named...)...)
	}
	if err == nil && req.GetPredicate().GetNode() != "" { // and its own nodes
		dry := &chanceryv1.RevokeRequest{Predicate: req.GetPredicate(), DryRun: true}
		plan, _, _ := client.PlanRevocation(ctx, address, dry) // delivery names the replicas that do not answer
		if node := plan.GetServerNode(); node != "" && resp.GetServerNode() == "" {
			resp.Warnings = append(resp.Warnings, distribute.ServerNodeWarning(node))
		}
	}
	return resp, delivery, err
}

// keyCompromise is the name in RFC 5280 for what `chancery rotate` calls compromised.
const keyCompromise = "keyCompromise"

// options holds the flags of `chancery revoke`.
type options struct {
	before, node, reason string
	wait                 time.Duration
	dryRun               bool
}

// request validates the arguments and flags, and builds the request. Its SPIFFE ID may be only a path.
func (a *options) request(args []string, now time.Time) (*chanceryv1.RevokeRequest, error) {
	p := new(chanceryv1.Predicate)
	switch {
	case len(args) > 0 && (a.before != "" || a.node != ""):
		return nil, errors.New("a serial or SPIFFE ID cannot be combined with --issued-before or --node")
	case len(args) == 0 && a.before == "" && a.node == "":
		return nil, errors.New("nothing to revoke; specify a serial (hex), a SPIFFE ID, --issued-before or --node")
	case len(args) > 0 && client.IsID(args[0]):
		if err := client.CheckID(args[0]); err != nil {
			return nil, err
		}
		p.SpiffeId = args[0]
	case len(args) > 0:
		serial, err := client.CleanSerial(args[0])
		if err != nil {
			return nil, fmt.Errorf("%w, or a SPIFFE ID such as spiffe://cluster.local/ns/NS/sa/SA", err)
		}
		p.Serial = serial
	}
	if a.before != "" {
		t, err := text.TimeOrAgo("--issued-before", a.before, now)
		if err != nil {
			return nil, err
		}
		p.IssuedBefore = timestamppb.New(t)
	}
	p.Node = a.node
	if a.reason == adminapi.Compromised {
		a.reason = keyCompromise
	}
	if a.wait < 0 {
		return nil, fmt.Errorf("--wait %s is negative; use 0s to 30s", a.wait)
	}
	return &chanceryv1.RevokeRequest{Predicate: p, Reason: a.reason, DryRun: a.dryRun,
		Wait: durationpb.New(a.wait)}, nil
}

func listCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List revocations and their delivery to agents", Args: cli.NoArgs,
		Long: "Prints the current revocations, how many agents have the latest CRLs, and which consumers do not " +
			"enforce them.\n\n" +
			incompleteHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			address, err := o.Server.Path(cmd.Context())
			if err != nil {
				return fmt.Errorf("revoke list: %w", err)
			}
			resp, delivery, err := client.ListRevocations(cmd.Context(), address)
			if err != nil {
				return fmt.Errorf("revoke list: %w", err)
			}
			return printList(cmd.OutOrStdout(), o.Format, resp, delivery)
		},
	})
}

const restartsTimeout = 10 * time.Second

// restarts asks every replica at the address which pods must restart because they hold a revoked certificate. It
// leaves out the replicas in named, whose pods the revocation's response has named already.
func restarts(ctx context.Context, server *adminflags.Flags, named ...string) (all []string) {
	const more = "more pods may need a restart: "
	replicas, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return []string{more + "no replica answered: " + strings.ReplaceAll(err.Error(), "\n", "; ")}
	}
	defer replicas.Close()
	if replicas.Reached[0].GetScoped() { // a scoped admin may not read the status
		return nil
	}
	answers, silent, _ := client.CallAll(ctx, replicas, restartsTimeout, // silent names all that failed
		func(ctx context.Context, r *client.Replica) (*chanceryv1.GetStatusResponse, error) {
			return chanceryv1.NewAdminClient(r.Conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
		})
	for _, a := range answers {
		for _, p := range a.Value.GetProblems() {
			if p.GetId() == "revocation.restart" && !slices.Contains(named, a.Replica.GetReplica()) {
				all = collect.AppendNew(all, p.GetSubject()+" "+p.GetText())
			}
		}
	}
	for _, replica := range silent.All() {
		all = append(all, more+"the clients of "+replica)
	}
	return all
}
