package registration

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc/metadata"

	pb "github.com/chancery-project/chancery/internal/api/registrationsv1"
	"github.com/chancery-project/chancery/internal/process"
)

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// sendConfirmed sends a request, but asks the user first if the server says that it harms a team.
func sendConfirmed(cmd *cobra.Command, send func(context.Context) error) error {
	ctx := cmd.Context()
	err := send(metadata.AppendToOutgoingContext(ctx, pb.AskFirst, "true"))
	warning, harms := strings.CutPrefix(fmt.Sprint(err), pb.ReasonAffectsTeam+": ")
	if !harms {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s.\nContinue? [y/N] ", process.Printable(warning))
	answer := make(chan string, 1)
	go func() { // an interrupt does not end the read
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case word := <-answer:
		if word != "y" && word != "yes" {
			return errors.New("nothing was changed")
		}
		return send(ctx)
	}
}
