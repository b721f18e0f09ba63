package machine

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
)

// TokenCommand returns `chancery join-token`.
func TokenCommand() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "join-token", Short: "Manage the single-use tokens that machines enroll with",
	}, createCommand(), withServer(&cobra.Command{
		Use: "list", Short: "List the join tokens that have not expired, without their secrets", Args: cli.NoArgs,
	}, listTokens), withServer(&cobra.Command{
		Use: "delete ID", Short: "Delete an unused join token", Args: cli.OneArg,
	}, deleteToken))
}

// joinToken is a token in JSON output.
type joinToken struct {
	ID        string    `json:"id"`
	Name      string    `json:"name"`
	SPIFFEID  string    `json:"spiffeId"`
	Group     string    `json:"group,omitempty"`
	Selectors []string  `json:"selectors,omitempty"`
	Expires   time.Time `json:"expires"`
	Used      bool      `json:"used"`
	// only from `create`
	Servers []string `json:"servers,omitempty"`
	Token   string   `json:"token,omitempty"`
}

func tokenOf(t *adminv1.JoinTokenInfo) joinToken {
	return joinToken{
		ID: t.GetId(), Name: t.GetName(), SPIFFEID: t.GetSpiffeId(), Group: t.GetGroup(), Selectors: t.GetSelectors(),
		Expires: rpc.Time(t.GetExpires()), Used: t.GetUsed(),
	}
}

func createCommand() *cobra.Command {
	q := new(adminv1.CreateJoinTokenRequest)
	var ttl time.Duration
	cmd := withServer(&cobra.Command{
		Use: "create [--name NAME]", Short: "Create a token that enrolls one machine", Args: cli.NoArgs,
		Long: "Prints a token for `chancery join`. It holds the servers' addresses, the CA's pin and a secret, so " +
			"the machine\nneeds nothing else. It works once, and cannot be printed again.",
	}, func(ctx context.Context, in invocation) error {
		q.Ttl = durationpb.New(ttl)
		resp, err := in.CreateJoinToken(ctx, q)
		if err != nil {
			return err
		}
		t := tokenOf(resp.GetInfo())
		t.Servers = resp.GetServers()
		t.Token = resp.GetToken()
		if in.format != "json" {
			fmt.Fprintf(in.errOut, "Join token %s enrolls machine %s (%s) at %s, once, until %s.\n",
				t.ID, t.Name, t.SPIFFEID, strings.Join(t.Servers, ", "), when(t.Expires))
		}
		if inherited := in.registrationsOf(ctx, t.Name); inherited != "" {
			fmt.Fprintln(in.errOut, inherited)
		}
		if host, _, _ := net.SplitHostPort(t.Servers[0]); len(q.Servers) == 0 && net.ParseIP(host).IsLoopback() {
			fmt.Fprintln(in.errOut, "Only this host can reach that address; for others, set `listen` or use --server.")
		}
		return in.print(t, "%s", t.Token)
	})
	f := cmd.Flags()
	f.StringVar(&q.Name, "name", "", "name of the machine (default: generated)")
	f.StringVar(&q.Id, "id", "", "SPIFFE ID of the machine, or its path (default /machine/NAME)")
	f.StringVar(&q.Group, "group", "", "group of the machine, for registrations")
	f.StringArrayVar(&q.Selectors, "selector", nil,
		"TYPE:VALUE that a process must match to get the machine's ID; may be repeated (default: root and the "+
			"agent's user)")
	f.StringSliceVar(&q.Servers, "server", nil,
		"HOST:PORT at which the machine reaches a server; may be repeated (default: from the server's config)")
	cli.AddDuration(cmd, &ttl, "ttl", time.Hour, "how long the token can be used, at most 30d")
	return cmd
}

func listTokens(ctx context.Context, in invocation) error {
	tokens := []joinToken{}
	err := cli.EachPage(func(size uint32, token string) (string, error) {
		page, err := in.ListJoinTokens(ctx, &adminv1.ListJoinTokensRequest{PageSize: size, PageToken: token})
		tokens = append(tokens, collect.Map(page.GetTokens(), tokenOf)...)
		return page.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	var rows [][]string
	for _, t := range tokens {
		state := "unused"
		if t.Used {
			state = "used"
		}
		rows = append(rows, []string{t.ID, t.Name, t.SPIFFEID, t.Group, when(t.Expires), state})
	}
	if in.format == "json" {
		return process.WriteJSON(in.out, map[string]any{"tokens": tokens})
	}
	return table(in.out, "ID\tMACHINE\tSPIFFE ID\tGROUP\tEXPIRES\tSTATE", rows, "There are no join tokens.")
}

func deleteToken(ctx context.Context, in invocation) error {
	id := in.args[0]
	if _, err := in.DeleteJoinToken(ctx, &adminv1.DeleteJoinTokenRequest{Id: id}); err != nil {
		return err
	}
	return in.print(map[string]any{"id": id, "deleted": true}, "Join token %s is deleted.", id)
}
