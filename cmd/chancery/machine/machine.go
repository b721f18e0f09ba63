// Package machine implements `chancery machine` and `chancery join-token`, which manage machines outside Kubernetes.
package machine

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
)

// timeout bounds a call to the server.
const timeout = 2 * time.Minute

// invocation is a running command with its connection to the server.
type invocation struct {
	adminv1.MachinesClient
	registrations adminv1.RegistrationsClient
	address       string
	args          []string
	out, errOut   io.Writer
	format        string
}

// withServer completes a command that calls the server.
func withServer(cmd *cobra.Command, run func(context.Context, invocation) error) *cobra.Command {
	var o adminflags.Options
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var exit error
		err := o.Server.CallConn(cmd.Context(), timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
			address, err := o.Server.Path(ctx)
			if err != nil {
				return err
			}
			err = run(ctx, invocation{adminv1.NewMachinesClient(conn), adminv1.NewRegistrationsClient(conn), address,
				args, cmd.OutOrStdout(), cmd.ErrOrStderr(), o.Format})
			if _, ok := err.(*cli.ExitError); ok { // not an error of the call
				exit = err
				err = nil
			}
			return err
		})
		return cli.Prefix(cmd.Parent().Name()+" "+cmd.Name(), cmp.Or(err, exit))
	}
	return o.AddTo(cmd)
}

// print writes v as JSON, or else a line of text.
func (in invocation) print(v any, line string, args ...any) error {
	return cli.Printf(in.out, in.format, v, line+"\n", args...)
}

// Command returns `chancery machine`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "machine", Short: "List and evict machines outside Kubernetes",
	}, evictCommand(), ekHashCommand(), withServer(&cobra.Command{
		Use: "list", Short: "List enrolled machines, and evicted ones that may not enroll again", Args: cli.NoArgs,
	}, list), withServer(&cobra.Command{
		Use: "allow NAME", Short: "Let an evicted machine enroll again, and unblock its subject",
		Args: cli.OneArg,
	}, allow), withServer(&cobra.Command{
		Use: "ca-pin", Short: "Print the pin that `chancery join --ca-pin` verifies the server with", Args: cli.NoArgs,
		Long: "Prints the fingerprint of the CA's bundle key. It is not secret, and root rotations do not change it.",
	}, caPin))
}

func allow(ctx context.Context, in invocation) error {
	name := in.args[0]
	if _, err := in.AllowMachine(ctx, &adminv1.AllowMachineRequest{Name: name}); err != nil {
		return err
	}
	return in.print(map[string]any{"name": name, "allowed": true}, "Machine %s may enroll again.", name)
}

func caPin(ctx context.Context, in invocation) error {
	resp, err := in.GetCAPin(ctx, new(adminv1.GetCAPinRequest))
	if err != nil {
		return err
	}
	return in.print(map[string]any{"pin": resp.GetPin()}, "%s", resp.GetPin())
}

// enrolled and blocked are the entries of `machine list -o json`.
type (
	enrolled struct {
		Name      string    `json:"name"`
		UID       string    `json:"uid"`
		SPIFFEID  string    `json:"spiffeId"`
		Group     string    `json:"group,omitempty"`
		Selectors []string  `json:"selectors,omitempty"`
		Method    string    `json:"method"`
		Subject   string    `json:"subject"`
		Enrolled  time.Time `json:"enrolled"`
		Expires   time.Time `json:"expires,omitzero"`
		LastSeen  time.Time `json:"lastSeen,omitzero"`
		Release   string    `json:"release"` // of its agent; "unknown" unless that is connected
	}
	blocked struct {
		Name    string    `json:"name"`
		Method  string    `json:"method"`
		Subject string    `json:"subject"`
		Evicted time.Time `json:"evicted"`
	}
)

func list(ctx context.Context, in invocation) error {
	resp := new(adminv1.ListMachinesResponse)
	err := cli.EachPage(func(size uint32, token string) (string, error) {
		page, err := in.ListMachines(ctx, &adminv1.ListMachinesRequest{PageSize: size, PageToken: token})
		resp.Machines = append(resp.Machines, page.GetMachines()...)
		resp.Evicted = append(resp.Evicted, page.GetEvicted()...)
		return page.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	var releases map[string]string
	if len(resp.GetMachines()) > 0 {
		releases = status.MachineReleases(ctx, in.address)
	}
	machines := []enrolled{}
	evicted := []blocked{}
	var rows, evictedRows [][]string
	for _, m := range resp.GetMachines() {
		e := enrolled{m.GetName(), m.GetUid(), m.GetSpiffeId(), m.GetGroup(), m.GetSelectors(), m.GetMethod(),
			m.GetSubject(), rpc.Time(m.GetEnrolled()), rpc.Time(m.GetExpires()), rpc.Time(m.GetLastSeen()),
			cmp.Or(releases[m.GetName()], syncwire.UnknownRelease)}
		machines = append(machines, e)
		rows = append(rows, []string{
			e.Name, e.SPIFFEID, e.Group, e.Method, when(e.Enrolled), when(e.Expires), when(e.LastSeen), e.Release,
		})
	}
	for _, m := range resp.GetEvicted() {
		e := blocked{m.GetName(), m.GetMethod(), m.GetSubject(), rpc.Time(m.GetEvicted())}
		evicted = append(evicted, e)
		evictedRows = append(evictedRows, []string{e.Name, e.Method, e.Subject, when(e.Evicted)})
	}
	if in.format == "json" {
		return process.WriteJSON(in.out, map[string]any{"machines": machines, "evicted": evicted})
	}
	err = table(in.out, "NAME\tSPIFFE ID\tGROUP\tMETHOD\tENROLLED\tEXPIRES\tLAST SEEN\tRELEASE", rows,
		"No machine is enrolled. Start with `chancery join-token create`.")
	if err != nil || len(evicted) == 0 {
		return err
	}
	fmt.Fprintln(in.out, "\nBlocked until `chancery machine allow NAME`:")
	return table(in.out, "NAME\tMETHOD\tSUBJECT\tEVICTED", evictedRows, "")
}

func when(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return text.Time(t)
}

// table prints aligned columns, or the text empty if there are no rows.
func table(out io.Writer, header string, rows [][]string, empty string) error {
	if len(rows) == 0 {
		header = empty
	}
	t := cli.Table{strings.Split(header, "\t")}
	for _, row := range rows {
		t.Add(collect.Map(row, func(cell string) any { return cmp.Or(cell, "-") })...)
	}
	return t.Print(out)
}
