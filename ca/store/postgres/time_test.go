package postgres_test

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
)

func TestTimeAndALeaseFromTheFuture(t *testing.T) {
	c := pgtest.Shared(t)
	db := c.Database(t)
	s := create(t, c.URL(db, pgtest.Admin))
	before := time.Now().Truncate(time.Millisecond)
	if now, err := s.Time(t.Context()); err != nil || now.Before(before) || now.After(time.Now()) {
		t.Errorf("the database's time is %s, %v; it was %s before the call", now, err, before)
	}
	c.Exec(t, db, "INSERT INTO chancery.lease VALUES (1, 'gone', clock_timestamp() + interval '2 hours')")
	if held, by, err := s.Acquire(t.Context(), "a", time.Minute); !held || err != nil {
		t.Errorf("a lease from before the clock was set back is held by %q, %v", by, err)
	}
	if held, by, err := s.Acquire(t.Context(), "b", time.Minute); held || by != "a" || err != nil {
		t.Errorf("the longest lease is held by %q, %v", by, err)
	}
}
