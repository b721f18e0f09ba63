package machine

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
)

// eviction is the output of `machine evict -o json`.
type eviction struct {
	Name           string   `json:"name"`
	Blocked        bool     `json:"blocked"` // it needs `machine allow` to enroll with its credential
	Subject        string   `json:"subject,omitempty"`
	SubjectBlocked bool     `json:"subjectBlocked,omitempty"`
	ExemptMethod   string   `json:"exemptMethod,omitempty"` // in which the subject's other machines still enroll
	Revoked        *uint64  `json:"revoked,omitempty"`      // certificates; set by --revoke
	Incomplete     []string `json:"incomplete,omitempty"`
	Unknown        []string `json:"unknown,omitempty"` // what --revoke could not ask
}

func evictCommand() *cobra.Command {
	var revoke, blockSubject bool
	cmd := withServer(&cobra.Command{
		Use: "evict NAME [--revoke] [--block-subject]", Short: "Remove a machine, so that it gets no more SVIDs",
		Args: cli.OneArg,
		Long: "Removes a machine's key and unused join tokens, and waits until every replica refuses it. A machine " +
			"that enrolled\nby a method cannot enroll again until `chancery machine allow`, unless that is an OIDC " +
			"method without a name.\nThe subject of a CI job, such as its repository, is blocked only with " +
			"--block-subject. SVIDs that the machine has\nstay valid until they expire; --revoke revokes its " +
			"X.509-SVIDs, which needs the issuance log. Its registrations remain,\nand the command lists them.\n\n" +
			"Exit code 2 (INCOMPLETE): the machine is evicted, but a replica has not confirmed it, or revocation is " +
			"incomplete.",
		Example: "  chancery machine evict github-5f0c2a91d3e47b68 --block-subject --revoke",
	}, func(ctx context.Context, in invocation) error { return evict(ctx, in, revoke, blockSubject) })
	cmd.Flags().BoolVar(&revoke, "revoke", false, "also revoke the certificates of the machine and its workloads")
	cmd.Flags().BoolVar(&blockSubject, "block-subject", false,
		"also refuse every new machine with its subject, such as all jobs of its repository")
	return cmd
}

// blocks describes who can no longer enroll.
func (e *eviction) blocks() (lines []string) {
	if e.Blocked {
		lines = append(lines, "It cannot enroll again until `chancery machine allow "+e.Name+"`.")
	}
	switch subject := process.Printable(e.Subject); {
	case e.ExemptMethod != "":
		lines = append(lines, "Until then, its subject "+subject+" can enroll only by method "+e.ExemptMethod+
			", under other names.")
	case e.SubjectBlocked:
		lines = append(lines, "Nor can any other machine with its subject "+subject+".")
	case subject != "":
		lines = append(lines, "Its subject "+subject+" is not blocked, so a new token still enrolls. To block it, "+
			"evict another machine that has it with --block-subject, or change the method's config.")
	}
	return lines
}

func evict(ctx context.Context, in invocation, revoke, blockSubject bool) error {
	e := eviction{Name: in.args[0]}
	resp, err := in.EvictMachine(ctx, &adminv1.EvictMachineRequest{Name: e.Name, BlockSubject: &blockSubject})
	if err != nil {
		return err
	}
	e.Blocked = resp.GetBlocked()
	e.Subject = resp.GetSubject()
	e.SubjectBlocked = resp.GetSubjectBlocked()
	e.ExemptMethod = resp.GetExemptMethod()
	for _, replica := range resp.GetUnconfirmed() {
		e.Incomplete = append(e.Incomplete, "replica "+replica+" has not confirmed the eviction, and accepts the "+
			"machine until it reads the store")
	}
	if revoke {
		e.revoke(ctx, in.address, resp)
	}
	lines := append([]string{"Machine " + e.Name + " is evicted."}, e.blocks()...)
	if e.Revoked != nil {
		lines = append(lines, fmt.Sprintf("Certificates revoked: %d. `chancery revoke list` shows who enforces that; "+
			"federated peers do not.", *e.Revoked))
	} else if !revoke {
		lines = append(lines, "Its SVIDs stay valid until they expire; `chancery revoke --node "+resp.GetNode()+
			"` revokes its certificates.")
	}
	if remaining := in.registrationsOf(ctx, e.Name); remaining != "" {
		lines = append(lines, "Its registrations remain. "+remaining)
	}
	for _, what := range e.Unknown {
		lines = append(lines, "Unknown: "+process.Printable(what)+".")
	}
	if err := in.print(e, "%s", strings.Join(lines, "\n")); err != nil || len(e.Incomplete) == 0 {
		return err
	}
	return cli.Exitf(2, "INCOMPLETE: %s", strings.Join(e.Incomplete, "; "))
}

// revoke revokes what was issued to an evicted machine.
func (e *eviction) revoke(ctx context.Context, address string, of *adminv1.EvictMachineResponse) {
	resp, delivery, err := client.Revoke(ctx, address, &chanceryv1.RevokeRequest{
		Predicate: &chanceryv1.Predicate{Node: of.GetNode(), IssuedBefore: of.GetTime()},
		Reason:    "privilegeWithdrawn", Wait: durationpb.New(client.DefaultRevokeWait),
	})
	if err != nil {
		e.Incomplete = append(e.Incomplete, fmt.Sprintf("`chancery revoke --node %s` failed: %v", of.GetNode(), err))
		return
	}
	e.Revoked = new(resp.GetCount())
	e.Unknown = delivery.Unknown
	e.Incomplete = append(e.Incomplete, delivery.Incomplete()...)
}
