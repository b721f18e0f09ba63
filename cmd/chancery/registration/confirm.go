package registration

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// sendConfirmed sends a request with a header that makes the server refuse it if it would harm a team. After such a
// refusal it asks the user and, if confirmed, sends the request without that header.
func sendConfirmed(cmd *cobra.Command, send func(context.Context) error) error {
	ctx := cmd.Context()
	err := send(metadata.AppendToOutgoingContext(ctx, adminv1.AskFirst, "true"))
	warning, harms := strings.CutPrefix(fmt.Sprint(err), adminv1.ReasonAffectsTeam+": ")
	if !harms {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s.\nContinue? [y/N] ", process.Printable(warning))
	answer, _ := cli.Interruptible(ctx, func() ([]byte, error) { return bufio.NewReader(cmd.InOrStdin()).ReadBytes('\n') })
	if word := strings.ToLower(strings.TrimSpace(string(answer))); word != "y" && word != "yes" {
		return cmp.Or(ctx.Err(), errors.New("nothing was changed"))
	}
	return send(ctx)
}

// call makes one call to the server, and prefixes its error with the subcommand. On a terminal, it asks before a change
// that harms a team.
func call[Request, Response any](
	cmd *cobra.Command, o *adminflags.Options, request Request,
	method func(adminv1.RegistrationsClient, context.Context, Request, ...grpc.CallOption) (Response, error),
) (resp Response, err error) {
	send := func(ctx context.Context) (err error) {
		resp, err = cli.Call(ctx, o.Server.Path, timeout, adminv1.NewRegistrationsClient, method, request)
		return err
	}
	dryRun, _ := cmd.Flags().GetBool("dry-run")
	if !dryRun && isTerminal(cmd.InOrStdin()) && isTerminal(cmd.ErrOrStderr()) {
		err = sendConfirmed(cmd, send)
	} else {
		err = send(cmd.Context())
	}
	return resp, cli.Prefix("registration "+cmd.Name(), err)
}
