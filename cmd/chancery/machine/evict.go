package machine

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/api/machinesv1"
)

// eviction is the output of `machine evict -o json`.
type eviction struct {
	Name       string   `json:"name"`
	Blocked    bool     `json:"blocked"`           // it needs `machine allow` to enroll with its credential
	Revoked    *uint64  `json:"revoked,omitempty"` // certificates; set by --revoke
	Incomplete []string `json:"incomplete,omitempty"`
}

func evictCommand() *cobra.Command {
	var revoke bool
	cmd := withServer(&cobra.Command{
		Use: "evict NAME [--revoke]", Short: "Remove a machine, so that it gets no more SVIDs", Args: cli.OneArg,
		Long: "Removes a machine's key and unused join tokens, and waits until every replica refuses it. A machine " +
			"that enrolled\nwith an OIDC token or a certificate cannot enroll again until `chancery machine allow`. " +
			"SVIDs that it has stay\nvalid until they expire; --revoke revokes its X.509-SVIDs, which needs the " +
			"issuance log.\n\nExit code 2 (INCOMPLETE): the machine is evicted, but a replica has not confirmed it, " +
			"or revocation is incomplete.",
	}, func(ctx context.Context, in invocation) error { return evict(ctx, in, revoke) })
	cmd.Flags().BoolVar(&revoke, "revoke", false, "also revoke the certificates of the machine and its workloads")
	return cmd
}

func evict(ctx context.Context, in invocation, revoke bool) error {
	e := eviction{Name: in.args[0]}
	resp, err := in.EvictMachine(ctx, &machinesv1.EvictMachineRequest{Name: e.Name})
	if err != nil {
		return err
	}
	e.Blocked = resp.GetBlocked()
	for _, replica := range resp.GetUnconfirmed() {
		e.Incomplete = append(e.Incomplete, "replica "+replica+" has not confirmed the eviction, and accepts the "+
			"machine until it reads the store")
	}
	if revoke {
		e.revoke(ctx, chanceryv1.NewAdminClient(in.conn), resp)
	}
	lines := []string{"Machine " + e.Name + " is evicted."}
	if e.Blocked {
		lines = append(lines, "It cannot enroll again until `chancery machine allow "+e.Name+"`.")
	}
	if e.Revoked != nil {
		lines = append(lines, fmt.Sprintf("Certificates revoked: %d. `chancery revoke list` shows who enforces that.",
			*e.Revoked))
	} else if !revoke {
		lines = append(lines, "Its SVIDs stay valid until they expire; `chancery revoke --node "+resp.GetNode()+
			"` revokes its certificates.")
	}
	if err := in.print(e, "%s", strings.Join(lines, "\n")); err != nil || len(e.Incomplete) == 0 {
		return err
	}
	return &cli.ExitError{Code: 2, Err: errors.New("INCOMPLETE: " + strings.Join(e.Incomplete, "; "))}
}

// revoke revokes what was issued to an evicted machine.
func (e *eviction) revoke(ctx context.Context, admin chanceryv1.AdminClient, of *machinesv1.EvictMachineResponse) {
	resp, err := admin.Revoke(ctx, &chanceryv1.RevokeRequest{
		Predicate: &chanceryv1.Predicate{Node: of.GetNode(), IssuedBefore: of.GetTime()},
		Reason:    "privilegeWithdrawn",
	})
	if err != nil {
		e.Incomplete = append(e.Incomplete, fmt.Sprintf("`chancery revoke --node %s` failed: %s", of.GetNode(),
			status.Convert(err).Message()))
		return
	}
	e.Revoked = new(resp.GetCount())
	e.Incomplete = append(e.Incomplete, resp.GetMissingLogs()...)
	if resp.GetDelayed() != "" {
		e.Incomplete = append(e.Incomplete, "the CRLs are not published yet: "+resp.GetDelayed())
	}
}
