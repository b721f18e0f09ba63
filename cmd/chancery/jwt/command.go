package jwt

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
)

const (
	callTimeout = time.Minute
	waitEvery   = 250 * time.Millisecond
)

// options are the flags of one subcommand.
type options struct {
	adminflags.Options
	wait bool
}

// Command returns `chancery jwt`. dev is the admin socket of `chancery dev`.
func Command(dev string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{Use: "jwt", Short: "Manage the keys that sign JWT-SVIDs"})
	add := func(sub *cobra.Command, run func(*options, *cobra.Command, []string) error) *options {
		o := &options{Options: adminflags.Options{Server: adminflags.Flags{Dev: dev}}}
		sub.RunE = func(sub *cobra.Command, args []string) error {
			return cli.Prefix("jwt "+sub.Name(), run(o, sub, args))
		}
		cmd.AddCommand(o.AddTo(sub))
		return o
	}
	add(&cobra.Command{Use: "keys", Short: "List the JWT keys and what each waits for", Args: cli.NoArgs},
		(*options).keys)
	rotate := &cobra.Command{
		Use: "rotate", Short: "Replace the signing key without invalidating tokens", Args: cli.NoArgs,
		Long: "Publishes a new key, unless one is already prepared. It signs once replicas, agents and the caches\n" +
			"of other verifiers have it. The old key stays published until its tokens have expired.",
	}
	rotating := add(rotate, (*options).rotate)
	rotate.Flags().BoolVar(&rotating.wait, "wait", false, "wait until the new key signs")
	add(&cobra.Command{
		Use: "taint KEY", Short: "Withdraw a compromised key at once", Args: cli.OneArg,
		Long: "Removes a key from all bundles, which invalidates its tokens. If it was signing, another key takes\n" +
			"over within seconds. At a parent, KEY may also be a cluster's.\n\n" +
			"Exit code 2 (INCOMPLETE): the key is tainted, but a replica, a connected agent or another CA of\n" +
			"the fleet has not confirmed that within 10s, or no key signs yet.\n" +
			"Repeat the command to check again.",
	}, (*options).taint)
	add(discoveryCommand(), (*options).discovery)
	return cmd
}

// call makes one call of the admin service.
func call[Q any](
	ctx context.Context, o *options,
	method func(adminv1.JWTKeysClient, context.Context, Q, ...grpc.CallOption) (*adminv1.JWTKeyList, error), q Q,
) (*adminv1.JWTKeyList, error) {
	return cli.Call(ctx, o.Server.Path, callTimeout, adminv1.NewJWTKeysClient, method, q)
}

func (o *options) list(ctx context.Context) (*adminv1.JWTKeyList, error) {
	return call(ctx, o, adminv1.JWTKeysClient.ListJWTKeys, new(adminv1.ListJWTKeysRequest))
}

func (o *options) keys(cmd *cobra.Command, _ []string) error {
	list, err := o.list(cmd.Context())
	if err != nil {
		return err
	}
	return printList(cmd.OutOrStdout(), o.Format, list)
}

func (o *options) rotate(cmd *cobra.Command, _ []string) error {
	list, err := call(cmd.Context(), o, adminv1.JWTKeysClient.RotateJWTKey, new(adminv1.RotateJWTKeyRequest))
	if err == nil && o.wait {
		next := list.GetNext()
		if list, err = o.awaitActive(cmd.Context(), list, cmd.ErrOrStderr()); err != nil {
			err = fmt.Errorf("key %s was published, but waiting for it to sign failed: %w", next, err)
		}
	}
	if err != nil {
		return err
	}
	return printList(cmd.OutOrStdout(), o.Format, list)
}

// awaitActive waits until the key that list names as the next one has been activated.
func (o *options) awaitActive(
	ctx context.Context, list *adminv1.JWTKeyList, progress io.Writer,
) (*adminv1.JWTKeyList, error) {
	id := list.GetNext()
	said := ""
	for {
		key := collect.Find(list.GetKeys(), func(k *adminv1.JWTKeyInfo) bool { return k.GetId() == id })
		if key == nil || key.GetState() == "tainted" {
			return nil, fmt.Errorf("key %s was withdrawn; see `chancery jwt keys%s`", id, o.Server.Again())
		}
		if key.GetState() != "prepared" {
			list.Next = id
			return list, nil
		}
		if now := outlook(key); now != said {
			said = now
			fmt.Fprintf(progress, "Key %s %s.\n", id, now)
		}
		if !clock.Sleep(ctx, waitEvery) {
			return nil, ctx.Err()
		}
		var err error
		if list, err = o.list(ctx); err != nil {
			return nil, err
		}
	}
}

func (o *options) taint(cmd *cobra.Command, args []string) error {
	list, err := call(cmd.Context(), o, adminv1.JWTKeysClient.TaintJWTKey, &adminv1.TaintJWTKeyRequest{Id: args[0]})
	if err != nil {
		return err
	}
	silent := o.confirmTaint(cmd.Context(), args[0], list)
	if err := printList(cmd.OutOrStdout(), o.Format, list); err != nil {
		return err
	}
	for _, replica := range silent.Unasked {
		fmt.Fprintf(cmd.ErrOrStderr(), "Unknown: the agents of %s.\n", process.Printable(replica))
	}
	return incompleteTaint(args[0], list, silent.Failed...)
}

// confirmTaint sets list.AgentsBehind to the number of agents, at all replicas, that have not acknowledged the taint.
// It returns the replicas that could not be asked. A replica that is reached directly gets the taint again, which
// changes nothing but waits for that replica's agents. One that is reached through another replica is only asked to
// wait.
func (o *options) confirmTaint(ctx context.Context, key string, list *adminv1.JWTKeyList) client.Silence {
	replicas, err := client.FindReplicas(ctx, o.Server.Path)
	if err != nil {
		return client.Silence{Failed: []string{"other replicas: " + err.Error()}}
	}
	defer replicas.Close()
	answers, silent, err := client.CallAll(ctx, replicas, callTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.JWTKeyList, error) {
			if len(replicas.Reached) == 1 {
				return list, nil
			}
			if r.Conn.Relayed {
				return adminv1.NewJWTKeysClient(r.Conn).ListJWTKeys(ctx, &adminv1.ListJWTKeysRequest{AwaitTaint: key})
			}
			return adminv1.NewJWTKeysClient(r.Conn).TaintJWTKey(ctx, &adminv1.TaintJWTKeyRequest{Id: key})
		})
	if err == nil { // after an error, silent names all replicas
		behind := uint32(0)
		for _, a := range answers {
			behind += a.Value.GetAgentsBehind()
		}
		list.AgentsBehind = behind
	}
	return silent
}

// incompleteTaint returns an error with exit code 2 if a stored taint is not in effect everywhere.
func incompleteTaint(key string, list *adminv1.JWTKeyList, unanswered ...string) error {
	var missing []string
	for _, replica := range unanswered {
		missing = append(missing, "nothing is known of the agents of "+replica)
	}
	if names := list.GetReplicasBehind(); len(names) > 0 {
		missing = append(missing, "replica "+strings.Join(names, ", ")+" has not confirmed it")
	}
	if names := list.GetFleetBehind(); len(names) > 0 {
		missing = append(missing, process.Printable(strings.Join(names, ", "))+" may still accept the key")
	}
	if n := list.GetAgentsBehind(); n > 0 {
		missing = append(missing, text.Phrase(n, "agent has", "agents have")+" not acknowledged it")
	}
	if list.GetError() != "" {
		missing = append(missing, "no key signs yet")
	}
	if len(missing) == 0 {
		return nil
	}
	return cli.Exitf(2,
		"INCOMPLETE: the taint of key %s is stored, but %s; repeat the command to check again",
		key, strings.Join(missing, ", and "))
}
