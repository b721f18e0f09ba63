// Package naming implements `chancery naming`, which shows the identities that may serve each service. An unknown
// service is an error, so that it is not mistaken for one that no identity may serve.
package naming

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust/naming"
)

// timeout bounds a call to the server.
const timeout = 30 * time.Second

// Command returns `chancery naming`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "naming", Short: "Show which identities may serve which service",
		Long: "Shows secure naming: the identities that may serve a service, as sent to agents for the SDS name\n" +
			"service:NAMESPACE/NAME. docs/traffic/naming.md describes where they come from.",
	}, showCommand(), listCommand())
}

// ask queries the server, and prefixes errors with the subcommand.
func ask(ctx context.Context, o *adminflags.Options, name, service string) (*chanceryv1.ShowNamingResponse, error) {
	resp, err := cli.Call(ctx, o.Server.Path, timeout, chanceryv1.NewAdminClient, chanceryv1.AdminClient.ShowNaming,
		&chanceryv1.ShowNamingRequest{Service: service})
	return resp, cli.Prefix("naming "+name, err)
}

func showCommand() *cobra.Command {
	o := new(adminflags.Options)
	why := false
	cmd := o.AddTo(&cobra.Command{
		Use:   "show NAMESPACE/NAME [--why] -c FILE|--admin ADDRESS",
		Short: "Show the identities that may serve a service",
		Args:  cli.OneArg,
		Long: "Prints the identities that may serve a service, one per line. --why adds the objects that grant each " +
			"identity, and\nany problems in objects that refer to the service. An unknown service is an error; a " +
			"known service with no\nidentities is not.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := naming.CheckName(args[0]); err != nil {
				return fmt.Errorf("naming show: %w", err)
			}
			resp, err := ask(cmd.Context(), o, "show", args[0])
			if err != nil {
				return err
			}
			if len(resp.GetServices()) != 1 {
				return errors.New("naming show: the server did not return exactly one service")
			}
			return show(cmd.OutOrStdout(), o.Format, why, resp, time.Now())
		},
	})
	cmd.Flags().BoolVar(&why, "why", false, "show the objects that grant each identity")
	return cmd
}

func listCommand() *cobra.Command {
	o := new(adminflags.Options)
	return o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List services and the identities that may serve them",
		Args: cli.NoArgs,
		Long: "Prints the first 1,000 known services, sorted by name, with the identities that may serve each.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := ask(cmd.Context(), o, "list", "")
			if err != nil {
				return err
			}
			return list(cmd.OutOrStdout(), o.Format, resp)
		},
	})
}

// The shape of -o json. It is stable: fields are added, never changed. docs/traffic/naming.md has them all.

// serviceJSON and the types below are the output of -o json. They are stable: fields are added, never changed.
// docs/traffic/naming.md has them all.
type serviceJSON struct {
	Service    string         `json:"service"`
	Known      bool           `json:"known"`
	Identities []identityJSON `json:"identities"`
	Problems   []string       `json:"problems,omitempty"`
	Failure    []string       `json:"trouble,omitempty"`
}

type identityJSON struct {
	ID      string     `json:"id"`
	Because []string   `json:"because,omitempty"`
	More    uint64     `json:"moreReasons,omitempty"`
	Until   *time.Time `json:"until,omitempty"`
}

type listJSON struct {
	Services []serviceJSON `json:"services"`
	Omitted  uint64        `json:"omitted,omitempty"`
	Failure  []string      `json:"trouble,omitempty"`
}

// shape converts a service for output. With why, it includes the objects that grant each identity, and the problems.
func shape(s *chanceryv1.NamedService, why bool) serviceJSON {
	out := serviceJSON{Service: s.GetService(), Known: !s.GetUnknown(), Identities: []identityJSON{}}
	for _, id := range s.GetIdentities() {
		one := identityJSON{ID: id.GetSpiffeId(), Until: rpc.OptionalTime(id.GetUntil())}
		if why {
			one.Because = id.GetBecause()
			one.More = id.GetMore()
		}
		out.Identities = append(out.Identities, one)
	}
	if why {
		out.Problems = s.GetProblems()
	}
	return out
}

func show(out io.Writer, format string, why bool, resp *chanceryv1.ShowNamingResponse, now time.Time) error {
	s := shape(resp.GetServices()[0], why)
	s.Failure = resp.GetTrouble()
	if err := cli.Print(out, format, s, func(out io.Writer) { printService(out, &s, now) }); err != nil {
		return err
	}
	if !s.Known {
		return fmt.Errorf("naming show: unknown service %s; `chancery naming list` shows the known services", s.Service)
	}
	return nil
}

func printService(out io.Writer, s *serviceJSON, now time.Time) {
	if s.Known && len(s.Identities) == 0 {
		cli.Line(out, "no identity may serve %s", s.Service)
	}
	for _, id := range s.Identities {
		left := ""
		if id.Until != nil {
			left = fmt.Sprintf("  (removed in %s: no object grants it any more)",
				text.Duration(max(0, id.Until.Sub(now)).Round(time.Second)))
		}
		cli.Line(out, "%s%s", id.ID, left)
		for _, b := range id.Because {
			cli.Line(out, "  %s", b)
		}
		if id.More > 0 {
			cli.Line(out, "  and %d more", id.More)
		}
	}
	for _, p := range s.Problems {
		cli.Line(out, "problem: %s", p)
	}
	for _, t := range s.Failure {
		cli.Line(out, "error: %s", t)
	}
}

func list(out io.Writer, format string, resp *chanceryv1.ShowNamingResponse) error {
	all := listJSON{Services: []serviceJSON{}, Omitted: resp.GetOmitted(), Failure: resp.GetTrouble()}
	for _, s := range resp.GetServices() {
		all.Services = append(all.Services, shape(s, false))
	}
	if format == "json" {
		return process.WriteJSON(out, all)
	}
	for _, s := range all.Services {
		if len(s.Identities) == 0 {
			cli.Line(out, "%s: none", s.Service)
			continue
		}
		cli.Line(out, "%s:", s.Service)
		for _, id := range s.Identities {
			cli.Line(out, "  %s", id.ID)
		}
	}
	if all.Omitted > 0 {
		cli.Line(out, "and %s", text.Count(all.Omitted, "more service"))
	}
	for _, t := range all.Failure {
		cli.Line(out, "error: %s", t)
	}
	return nil
}
