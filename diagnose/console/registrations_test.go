package console

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
)

// fakeRegistrations has /db-000 to /db-119, and /web.
type fakeRegistrations struct {
	adminv1.UnimplementedRegistrationsServer
}

func (f fakeRegistrations) ListRegistrations(
	_ context.Context, q *adminv1.ListRegistrationsRequest,
) (*adminv1.ListRegistrationsResponse, error) {
	all := []*adminv1.RegistrationInfo{{SpiffeId: "spiffe://td/web"}}
	for i := range 120 {
		all = append(all, &adminv1.RegistrationInfo{SpiffeId: fmt.Sprintf("spiffe://td/db-%03d", i)})
	}
	all = slices.DeleteFunc(all, func(r *adminv1.RegistrationInfo) bool { return !strings.Contains(r.SpiffeId, q.Search) })
	total := uint32(len(all))
	from := min(q.Skip, (total-1)/q.Limit*q.Limit)
	to := min(from+q.Limit, total)
	return &adminv1.ListRegistrationsResponse{Registrations: all[from:to], Skipped: from, Omitted: total - to}, nil
}

func TestRegistrationPages(t *testing.T) {
	get := browse(t, (&fakeReplica{Name: "a", registrations: fakeRegistrations{}}).serve(t))
	get("registrations", "1–50 of 121", "/web", "/db-048")
	get("registrations?q=db&page=2", "51–100 of 120", "/db-050", "/db-099")
	get("registrations?q=db&page=9", "101–120 of 120", "/db-100", "/db-119")
	get("registrations?q=web", "1–1 of 1")
}
