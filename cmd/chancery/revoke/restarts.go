package revoke

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/admin"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
)

const restartsTimeout = 10 * time.Second

// restarts asks every replica at the address which pods must restart because they hold a revoked certificate. It omits
// what known already says.
func restarts(ctx context.Context, server *admin.Flags, known []string) (all []string) {
	ctx, cancel := context.WithTimeout(ctx, restartsTimeout)
	defer cancel()
	var conns []*adminclient.Conn
	address, failed := server.Path(ctx)
	if failed == nil {
		conns, failed = adminclient.DialAll(ctx, address)
	}
	for _, conn := range conns {
		status, err := chanceryv1.NewAdminClient(conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
		conn.Close()
		failed = errors.Join(failed, adminclient.Explain(conn.Name, err))
		all = append(all, restartsIn(status, slices.Concat(known, all))...)
	}
	if failed != nil {
		all = append(all, fmt.Sprintf("more pods may need a restart, because a replica did not answer: %v",
			strings.ReplaceAll(failed.Error(), "\n", "; ")))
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
