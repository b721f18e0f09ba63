package revoke

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/adminflags"
)

const restartsTimeout = 10 * time.Second

// restarts asks every replica at the address which pods must restart because they hold a revoked certificate. It omits
// what known already says.
func restarts(ctx context.Context, server *adminflags.Flags, known []string) (all []string) {
	const more = "more pods may need a restart: "
	replicas, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return []string{more + "no replica answered: " + strings.ReplaceAll(err.Error(), "\n", "; ")}
	}
	defer replicas.Close()
	if replicas.Reached[0].GetScoped() { // it may not read the status
		return nil
	}
	answers, silent, _ := client.CallAll(ctx, replicas, restartsTimeout, // silent names all that failed
		func(ctx context.Context, r *client.Replica) (*chanceryv1.GetStatusResponse, error) {
			return chanceryv1.NewAdminClient(r.Conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
		})
	for _, a := range answers {
		all = append(all, restartsIn(a.Value, slices.Concat(known, all))...)
	}
	for _, replica := range silent.All() {
		all = append(all, more+"the clients of "+replica)
	}
	return all
}

// restartsIn returns a line for each kind of client in a replica's finding, unless one of known ends with it.
func restartsIn(status *chanceryv1.GetStatusResponse, known []string) (all []string) {
	for _, p := range status.GetProblems() {
		if p.GetId() != "revocation.restart" {
			continue
		}
		intro, lines, _ := strings.Cut(p.GetText(), ": ")
		for line := range strings.SplitSeq(lines, "; ") {
			if !slices.ContainsFunc(known, func(k string) bool { return strings.HasSuffix(k, line) }) {
				all = append(all, p.GetSubject()+" "+intro+": "+line)
			}
		}
	}
	return all
}
