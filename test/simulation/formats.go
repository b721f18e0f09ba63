package simulation

import (
	"context"
	"strconv"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
)

// startFromOldFormat stops a site's servers, and stores the state under the number of an old format. The servers must
// migrate it when they start, and leave the formats above the migration's to `state upgrade`.
func (s *sim) startFromOldFormat(c *site, args []string) bool {
	format, err := strconv.Atoi(args[0])
	s.Check(err)
	// The servers might not start again, or the state has what an old format cannot.
	if s.disturbed(c) || keyChoices[s.layout.Keys].jwt != "" || s.layout.Secrets || s.layout.Restarts {
		return false
	}
	s.stopServers(c)
	s.Check(storeFormat(s.T.Context(), c, format))
	s.roll(c)
	var change struct{ From, To int }
	if r := s.run(c, "state", "upgrade", "-o", "json"); r.code == exitOK {
		if r.decode(&change); change.From != migrate.Target || change.To != document.NewestFormat {
			s.fail("effect: no migration", "after a start from format %d, `state upgrade` at %s reports %+v",
				format, c.Name, change)
		}
	}
	return true
}

// storeFormat changes the format's number in the store of a site whose servers are stopped.
func storeFormat(ctx context.Context, c *site, format int) error {
	sealer, err := keys.LoadSealer(c.SealingKey())
	if err != nil {
		return err
	}
	var st *store.SQLite
	if c.Database != nil {
		st = c.Database.Direct()
	} else {
		st, err = store.OpenSQLite(ctx, c.Replicas[0].Path("store", "state.db"))
		if err != nil {
			return err
		}
		defer st.Close()
	}
	return replica.Change(ctx, st, sealer, func(d *document.Document) error {
		d.Format = format
		return nil
	})
}
