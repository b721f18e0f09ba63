package downstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the commands that change the terms of downstream clusters: their issuers' lifetime, and whether they
// share their JWT keys. The fleet is the parent with all its clusters. To exclude a cluster is to make the rest of the
// fleet stop accepting its JWT keys.

const (
	shareFlag  = "share-jwt-keys"
	shareUsage = "the whole fleet accepts the cluster's JWT-SVIDs; =false excludes it (default: the fleet's)"
	shareRisk  = "A cluster that shares its JWT keys can sign any identity's token, and so assume every cloud role."

	exclusionHelp = "\nExit code 2 (INCOMPLETE): an exclusion is stored, but a cluster has not confirmed it."
)

// choice returns the value of a boolean flag, or nil if it was not given.
func choice(cmd *cobra.Command, flag string) *bool {
	if !cmd.Flags().Changed(flag) {
		return nil
	}
	value, _ := cmd.Flags().GetBool(flag) // the command has defined it
	return &value
}

// printSharing says whether a cluster shares its JWT keys, and warns of the risk if it does.
func printSharing(out io.Writer, name string, shares bool) {
	if shares {
		fmt.Fprintf(out, "The fleet accepts the JWT keys that cluster %s reports.\n%s\nTo exclude it, run "+
			"`chancery downstream set %[1]s --share-jwt-keys=false`.\n", name, shareRisk)
	} else {
		fmt.Fprintf(out, "Cluster %s does not share its JWT keys with the fleet.\n", name)
	}
}

// printUnapplied prints, for each named cluster in which the fleet's settings are not in effect, the reason.
func printUnapplied(out io.Writer, unapplied map[string]string, names ...string) {
	for _, name := range names {
		if why := unapplied[name]; why != "" {
			fmt.Fprintln(out, process.Printable("Cluster "+name+" "+why+"."))
		}
	}
}

func setCommand() *cobra.Command {
	var lifetime time.Duration
	cmd := &cobra.Command{
		Use: "set -c FILE|--admin ADDRESS NAME", Short: "Change a cluster's issuer lifetime or JWT key sharing",
		Long:    "Changes the terms of a cluster, which keeps its CA and needs no new join token.\n" + shareRisk + exclusionHelp,
		Example: "  chancery downstream set east --issuer-lifetime 14d\n  chancery downstream set lab --share-jwt-keys=false",
		Args:    cli.OneArg,
	}
	cli.AddDuration(cmd, &lifetime, "issuer-lifetime", 0, "lifetime of the cluster's issuers, from the next one on")
	cmd.Flags().Bool(shareFlag, false, shareUsage)
	set := func(ctx context.Context, c adminv1.DownstreamClient, args []string, out io.Writer, format string) error {
		q := &adminv1.SetDownstreamRequest{Name: args[0], ShareJwtKeys: choice(cmd, shareFlag)}
		if cmd.Flags().Changed("issuer-lifetime") {
			q.IssuerLifetime = durationpb.New(lifetime)
		}
		now, err := c.SetDownstream(ctx, q)
		if err != nil {
			return err
		}
		var incomplete error
		if q.ShareJwtKeys != nil && !*q.ShareJwtKeys {
			incomplete = awaitExclusion(ctx, c, now.GetName())
		}
		var fleet *adminv1.FleetDefaults
		if q.GetShareJwtKeys() {
			if fleet, err = fleetDefaults(ctx, c, new(adminv1.SetFleetDefaultsRequest)); err != nil {
				return fmt.Errorf("the change is stored, but its effect is unknown: %w", err)
			}
		}
		name := process.Printable(now.GetName())
		granted := text.FlagValue(now.GetIssuerLifetime().AsDuration())
		if format == "json" {
			terms := map[string]any{"name": now.GetName(), "sharesJWTKeys": now.GetSharesJwtKeys()}
			if now.GetIssuerLifetime() != nil {
				terms["issuerLifetime"] = granted
			}
			if why := fleet.GetUnapplied()[now.GetName()]; why != "" {
				terms["unapplied"] = why
			}
			return cmp.Or(process.WriteJSON(out, terms), incomplete)
		}
		if q.IssuerLifetime != nil {
			fmt.Fprintf(out, "The next issuers of cluster %s last %s, whatever its parent.lifetime says,\n"+
				"but no longer than the certificate that signs them at the parent.\n"+
				"Its present issuer stays valid until it expires. `chancery rotate start --issuer` in the cluster gets the "+
				"next one now.\n", name, granted)
		}
		if q.ShareJwtKeys != nil {
			printSharing(out, name, now.GetSharesJwtKeys())
			printUnapplied(out, fleet.GetUnapplied(), now.GetName())
		}
		return incomplete
	}
	return subcommand(set, cmd)
}

func defaultsCommand() *cobra.Command {
	const inheritFlag = "inherit-federation"
	cmd := &cobra.Command{
		Use: "defaults -c FILE|--admin ADDRESS", Short: "Show or change what the fleet shares", Args: cli.NoArgs,
		Long: "A new fleet starts with both settings on. An existing fleet keeps the settings that it has.\n" +
			shareRisk + exclusionHelp,
		Example: "  chancery downstream defaults --inherit-federation",
	}
	cmd.Flags().Bool(shareFlag, false, "share the JWT keys of each cluster that has no choice of its own; =false stops")
	cmd.Flags().Bool(inheritFlag, false, "give this CA's federated bundles to every cluster; =false removes them")
	defaults := func(ctx context.Context, c adminv1.DownstreamClient, _ []string, out io.Writer, format string) error {
		d, err := fleetDefaults(ctx, c, &adminv1.SetFleetDefaultsRequest{
			ShareJwtKeys: choice(cmd, shareFlag), InheritFederation: choice(cmd, inheritFlag),
		})
		if err != nil {
			return err
		}
		var incomplete error
		if share := choice(cmd, shareFlag); share != nil && !*share {
			incomplete = awaitExclusion(ctx, c, "")
		}
		unapplied := map[string]string{}
		maps.Copy(unapplied, d.GetUnapplied())
		if format == "json" {
			return cmp.Or(process.WriteJSON(out, map[string]any{
				"shareJWTKeys": d.GetShareJwtKeys(), "inheritFederation": d.GetInheritFederation(),
				"sharingClusters": append([]string{}, d.GetSharing()...), "unapplied": unapplied,
			}), incomplete)
		}
		fmt.Fprintf(out, "%s: %t\n%s: %t\n", shareFlag, d.GetShareJwtKeys(), inheritFlag, d.GetInheritFederation())
		if len(d.GetSharing()) > 0 {
			fmt.Fprintf(out, "\n%s\n", shareRisk)
		}
		inEffect := slices.DeleteFunc(d.GetSharing(), func(name string) bool { return unapplied[name] != "" })
		if len(inEffect) > 0 {
			fmt.Fprintf(out, "These clusters share their JWT keys: %s.\n",
				process.Printable(strings.Join(inEffect, ", ")))
		}
		printUnapplied(out, unapplied, slices.Sorted(maps.Keys(unapplied))...)
		return incomplete
	}
	return subcommand(defaults, cmd)
}

// fleetDefaults applies a request. An empty one only reads, which a viewer may do too.
func fleetDefaults(
	ctx context.Context, c adminv1.DownstreamClient, q *adminv1.SetFleetDefaultsRequest,
) (*adminv1.FleetDefaults, error) {
	if q.ShareJwtKeys != nil || q.InheritFederation != nil {
		return c.SetFleetDefaults(ctx, q)
	}
	list, err := c.ListDownstream(ctx, &adminv1.ListDownstreamRequest{})
	if err == nil && list.GetParent() != nil {
		err = errors.New("this CA follows a parent; run the command there")
	}
	return list.GetDefaults(), err
}

// confirmTime is how long the clusters have to confirm a change, and confirmStep how often the parent is asked.
const confirmTime, confirmStep = 10 * time.Second, 500 * time.Millisecond

// awaitExclusion returns an error with exit code 2 unless every cluster that may have workloads confirms the parent's
// state. excluded, which may be empty, needs no confirmation, because it keeps accepting its own keys.
func awaitExclusion(ctx context.Context, c adminv1.DownstreamClient, excluded string) error {
	for end := time.Now().Add(confirmTime); ; time.Sleep(confirmStep) {
		list, err := c.ListDownstream(ctx, new(adminv1.ListDownstreamRequest))
		var behind []string
		for _, x := range list.GetClusters() {
			// The cluster follows this CA, is not forgotten, and may still have workloads.
			counts := x.GetFollows() && x.GetForgotten() == nil && x.GetCountsUntil().AsTime().After(time.Now())
			if counts && !x.GetCurrent() && x.GetName() != excluded {
				behind = append(behind, process.Printable(x.GetName()))
			}
		}
		if err == nil && len(behind) == 0 {
			return nil
		}
		if err == nil && time.Now().After(end) {
			err = fmt.Errorf("these clusters have not confirmed it, and may still accept the removed JWT keys: %s",
				strings.Join(behind, ", "))
		}
		if err != nil {
			return cli.Exitf(2, "INCOMPLETE: the change is stored, but %w", err)
		}
	}
}
