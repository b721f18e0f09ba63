// Package replica implements `chancery replica`, which lists the servers that share a store and declares one dead. The
// full replica name is required, and serves as the confirmation.
package replica

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/cli"
	adminstatus "github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/cmd/chancery/status"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminflags"
)

// Command returns `chancery replica`.
func Command(extensions []server.Extension) *cobra.Command {
	return cli.NewGroup(&cobra.Command{Use: "replica", Short: "List the servers that share a store, or remove one"},
		listCommand(extensions), forgetCommand(extensions))
}

func listCommand(extensions []server.Extension) *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List the servers that share the store", Args: cli.NoArgs,
		Long: "Prints each replica in the authority document: its log, when it was last seen, the document version " +
			"it uses,\nits release, and whether it is the leader or was declared dead.\n" +
			"With -c, it reads the store if no server is running.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.LoadTarget(o.Server.Config, o.Server.Socket, extensions)
			if err != nil {
				return err
			}
			resp, err := list(cmd.Context(), s)
			if err != nil {
				return fmt.Errorf("replica list: %w", err)
			}
			address := s.Address
			if address == "" {
				address = s.Settings.Storage.AdminSocket()
			}
			releases := adminstatus.ReplicaReleases(cmd.Context(), address)
			return print(cmd.OutOrStdout(), o.Format, resp, releases, time.Now())
		},
	})
}

func forgetCommand(extensions []server.Extension) *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use:   "forget -c FILE|--admin ADDRESS NAME",
		Short: "Declare a permanently stopped replica dead", Args: cli.OneArg,
		Long: "Declares a replica dead: issuer changes no longer wait for it, and it is removed from the authority " +
			"document\nonce all certificates it issued have expired. They stay valid, and only its issuance log can " +
			"identify them\nfor revocation. A replica that restarts with its log rejoins; one that lost its log or " +
			"its state.mark\nregisters again. With -c, it changes the store directly if no server is running.",
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := server.LoadTarget(o.Server.Config, o.Server.Socket, extensions)
			if err != nil {
				return err
			}
			return forget(cmd.Context(), s, args[0], o.Format, cmd.OutOrStdout())
		},
	})
}

// quietFor is how long a replica must be unseen before it is assumed to have stopped.
const quietFor = 90 * time.Second

// list queries the local server, or reads the store if none is running.
func list(ctx context.Context, s server.Target) (resp *chanceryv1.ListReplicasResponse, err error) {
	err = s.EitherWay(ctx, func() error {
		return s.Settings.Storage.Direct(ctx, func(st *server.Stored, log *audit.Log) error {
			read := audit.Record{
				Actor: process.OwnUser(), Action: "ListReplicas", Outcome: audit.OutcomeRead, Detail: "replica list",
			}
			if err := log.Announce(ctx, read); err != nil {
				return err
			}
			b := statusrecord.Open(statusrecord.Config{Store: st.Store, Sealer: st.Sealer,
				Domain:  s.Settings.Storage.Domain(),
				Replica: "nobody", Logger: slog.New(slog.DiscardHandler)})
			if err := b.Read(ctx); err != nil {
				return err
			}
			resp = &chanceryv1.ListReplicasResponse{Version: st.Document.Version,
				Replicas: adminapi.ListReplicas(st.Document, "", b.Others(), b.Rejections())}
			return nil
		})
	}, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
		resp, err = c.ListReplicas(ctx, new(chanceryv1.ListReplicasRequest))
		return err
	})
	return resp, err
}

// forget declares a replica dead, through the server or directly in the store, and warns if it was seen recently.
func forget(ctx context.Context, s server.Target, name, format string, out io.Writer) error {
	err := s.EitherWay(ctx, func() error {
		return s.Settings.Storage.Direct(ctx, func(st *server.Stored, log *audit.Log) error {
			return access.Perform(ctx, "ForgetReplica", name, "", func(ctx context.Context) error {
				return replica.Forget(ctx, st.Store, st.Sealer, log, process.OwnUser(), name)
			})
		})
	}, func(ctx context.Context, c chanceryv1.AdminClient) error {
		_, err := c.ForgetReplica(ctx, &chanceryv1.ForgetReplicaRequest{Name: name})
		return err
	})
	if err != nil {
		return fmt.Errorf("replica forget: %w", err)
	}
	result := forgotten{Name: name, DeclaredDead: true}
	resp, _ := list(ctx, s) // only for the warning: the replica is declared dead either way
	for _, r := range resp.GetReplicas() {
		if seen := r.GetSeen().AsTime(); r.GetName() == name && r.GetSeen() != nil && time.Since(seen) < quietFor {
			result.RecentlySeen = &seen
		}
	}
	if format == "json" {
		return process.WriteJSON(out, result)
	}
	fmt.Fprintf(out, "Replica %s is declared dead and is no longer waited for. It is removed once its certificates "+
		"have expired.\n", process.Printable(name))
	if seen := result.RecentlySeen; seen != nil {
		fmt.Fprintf(out, "It was last seen %s ago. If it is still running, stop it: it keeps serving, and rejoins "+
			"when it restarts.\n", health.Span(max(0, time.Since(*seen))))
	}
	return nil
}

// forgotten is the output of `replica forget -o json`.
type forgotten struct {
	Name         string     `json:"name"`
	DeclaredDead bool       `json:"declaredDead"`
	RecentlySeen *time.Time `json:"recentlySeen,omitempty"` // set if the replica may still be running
}

// listedReplica is an entry of `replica list -o json`.
type listedReplica struct {
	health.Replica
	Release string `json:"release,omitempty"` // empty if it was declared dead
}

// print prints the replicas. releases maps the name of each replica that answered to its release.
func print(
	out io.Writer, format string, resp *chanceryv1.ListReplicasResponse, releases map[string]string, now time.Time,
) error {
	all := []listedReplica{}
	for _, r := range resp.GetReplicas() {
		one := listedReplica{Replica: adminstatus.ReplicaOf(r)}
		if one.DeclaredDead == nil { // its name may belong to its successor
			one.Release = cmp.Or(releases[one.Name], syncwire.UnknownRelease)
		}
		all = append(all, one)
	}
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"version": resp.GetVersion(), "replicas": all})
	}
	fmt.Fprintf(out, "authority document version %d\n", resp.GetVersion())
	for _, r := range all {
		line := status.ReplicaLine(now, &r.Replica)
		if r.Release != "" {
			line += "; release " + r.Release
		}
		cli.Line(out, "%s", line)
	}
	return nil
}
