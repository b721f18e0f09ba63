package document

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
)

func TestAScopeLiftsOnlyItsOwnRevocations(t *testing.T) {
	id := must(trust.ParseID(web))
	team := ScopedActor("sam")
	for _, c := range []struct {
		actors []string // "" stands for a restore
		stored int
		may    bool
	}{
		{[]string{team}, 1, true},
		{[]string{team, ScopedActor("tess")}, 1, true},
		{[]string{"alice"}, 1, false},
		{[]string{"alice", team}, 1, false},
		{[]string{team, "alice"}, 2, false},
		{[]string{team, "alice", team, "bob"}, 2, false},
		{[]string{team, "sam"}, 2, false}, // who is now an admin
		{[]string{"alice", "", team}, 2, true},
		{[]string{team, "", "alice"}, 2, false},
		{[]string{ActorParent + ", " + team, team}, 2, false},
	} {
		d := New()
		now := time.Now()
		for _, actor := range c.actors {
			if actor == "" {
				must(0, d.Restore(td, id, now))
			} else {
				must(d.Revoke(td, Revocation{Predicate: Predicate{SPIFFEID: web}, Time: now, Actor: actor}, now))
			}
		}
		moved := must(trust.ParseID(strings.Replace(web, td.String(), "new.example", 1)))
		for _, id := range []trust.ID{id, moved} {
			if err := CheckScopedRestore(d.Revocations(td), id); (err == nil) != c.may || len(d.Revocations(td)) != c.stored {
				t.Errorf("%q: %d revocations, and %v", c.actors, len(d.Revocations(td)), err)
			}
		}
	}
}

func TestAnAdminRepeatsARevocationAtTheLimit(t *testing.T) {
	d := New()
	byTeam := func(i int) Revocation {
		return Revocation{Predicate: Predicate{SPIFFEID: fmt.Sprint(web, i)}, Actor: ScopedActor("sam")}
	}
	for i := range MaxRevocations {
		d.State(td).Revocations = append(d.State(td).Revocations, byTeam(i))
	}
	r := byTeam(0)
	r.Actor = "alice"
	if stored, err := d.Revoke(td, r, time.Now()); err != nil || stored.Scoped() {
		t.Errorf("got %+v, %v", stored, err)
	}
}
