package revoke

import (
	"context"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/adminflags"
	"github.com/chancery-project/chancery/internal/collect"
)

const restartsTimeout = 10 * time.Second

// restarts asks every replica at the address which pods must restart because they hold a revoked certificate. If warned
// is set, the first replica has named its pods already.
func restarts(ctx context.Context, server *adminflags.Flags, warned bool) (all []string) {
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
		for _, p := range a.Value.GetProblems() {
			if named := warned && a.Replica == replicas.Reached[0]; p.GetId() == "revocation.restart" && !named {
				all = collect.AppendNew(all, p.GetSubject()+" "+p.GetText())
			}
		}
	}
	for _, replica := range silent.All() {
		all = append(all, more+"the clients of "+replica)
	}
	return all
}
