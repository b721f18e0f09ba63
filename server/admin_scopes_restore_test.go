package server

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

func TestAScopedAdminCannotLiftAnAdminsRevocation(t *testing.T) {
	t.Parallel()
	s := startRemote(t, teamScopes)
	admin := chanceryv1.NewAdminClient(s.socket())
	team := chanceryv1.NewAdminClient(s.dial(s.valid(sam)))
	for name, order := range map[string][]chanceryv1.AdminClient{
		"team": {team}, "admin": {admin}, "admin-team": {admin, team}, "team-admin": {team, admin},
	} {
		id := local + "/team/" + name
		for _, c := range order {
			must(c.Revoke(t.Context(), &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: id}}))
		}
		revoked := time.Now()
		restore := &chanceryv1.RestoreRequest{SpiffeId: id}
		_, err := team.Restore(t.Context(), restore)
		if name != "team" {
			if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), "only an admin") {
				t.Errorf("%s: the team's restore returned %v", name, err)
			}
			// A replica that had not yet seen the admin's revocation gets as far as the transaction.
			err = s.state.authority.Revoker.Restore(t.Context(), document.ScopedActor(sam), must(trust.ParseID(id)), time.Now())
			if err == nil || !s.distributor.Revoked().Identity(id) {
				t.Errorf("%s: the transaction returned %v", name, err)
			}
			_, err = admin.Restore(t.Context(), restore)
		}
		set := s.distributor.Revoked()
		if err != nil || set.Identity(id) {
			t.Errorf("%s is not restored: %v", name, err)
		}
		if at := set.Restored(must(trust.ParseID(id))); at.Unix() <= revoked.Unix() {
			t.Errorf("%s was restored at %s, in the second of its last token", name, at)
		}
	}
	own := 0
	for _, r := range must(team.ListRevocations(t.Context(), new(chanceryv1.ListRevocationsRequest))).GetRevocations() {
		if r.GetActor() == sam {
			own++
		}
	}
	if marked := s.audited(func(r audit.Record) bool { return strings.HasPrefix(r.Actor, "scoped") }); own != 2 || marked != nil {
		t.Errorf("the team sees %d revocations as its own, and the audit log has %+v", own, marked)
	}
}
