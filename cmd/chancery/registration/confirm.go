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
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/internal/process"
)

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// sendConfirmed sends a request, but asks the user first if the server says that it harms a team.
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
