package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/trust"
)

// The stored format rises in two ways, and every write passes formatCheck for both.
//
// A migration stores what document.Decode has converted. It needs no admin, because every release that may run beside
// this one reads the result. An upgrade sets a format above that. It locks out the previous release, so only an admin
// or the config asks for it.

// ErrOldReplica means that another replica is running, and cannot read a migrated document.
var ErrOldReplica = errors.New("they cannot run together")

// formatCheck takes one change through the checks for a higher stored format, in all its attempts.
type formatCheck struct {
	config  Config
	atStart bool   // the change is made while the replica opens
	audited string // the detail of the last audit record, so that a retry does not repeat it
}

// pass checks the other replicas and writes the audit record, if storing next raises the stored format.
func (g *formatCheck) pass(ctx context.Context, before, next *document.Document) error {
	c := g.config
	from := before.StoredFormat()
	if next.Format <= from {
		return nil
	}
	reason := "the migration"
	if g.atStart {
		reason += " at start"
	}
	var err error
	if next.Format > before.Format {
		reason = "an upgrade"
		err = c.checkReplicas(ctx, next, next.Format)
	} else {
		err = c.refuseOld(ctx, next)
	}
	detail := fmt.Sprintf("state format %d to %d for %s", from, next.Format, reason)
	if err != nil || c.Log == nil || detail == g.audited {
		return err
	}
	g.audited = detail
	return c.Log.Announce(ctx, audit.Record{Actor: cmp.Or(notice.Actor(ctx), audit.ServerActor(c.Name)), Detail: detail})
}

// migrate stores the document if the store has it in an earlier format. Caller holds the lock or has exclusive access.
func (h *Replica) migrate(ctx context.Context) error {
	from := h.Document().MigratedFrom
	if from == 0 {
		return nil
	}
	err := h.change(ctx, true, func(*document.Document) error {
		if h.Document().MigratedFrom == 0 { // another replica was faster
			return ErrUnchanged
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("migrating the state from format %d to %d: %w", from, migrate.Target, err)
	}
	return nil
}

// refuseOld returns ErrOldReplica if another live replica is running, and cannot read a migrated document.
func (c Config) refuseOld(ctx context.Context, d *document.Document) error {
	others, err := c.statusOfOthers(ctx, d)
	for _, n := range others {
		if left := n.RunsFor(time.Now()); left > 0 && n.Format < migrate.Target {
			return fmt.Errorf("replica %s is running a release that reads only state format %d, and this one needs "+
				"%d: %w. Stop it first. If it has stopped, retry in %d s",
				n.Replica, n.Format, migrate.Target, ErrOldReplica, int(left.Seconds())+1)
		}
	}
	return err
}

// CheckReplicas returns an error unless every other live replica has reported that it reads a format.
func (h *Replica) CheckReplicas(ctx context.Context, format int) error {
	return h.config.checkReplicas(ctx, h.Document(), format)
}

func (c Config) checkReplicas(ctx context.Context, d *document.Document, format int) error {
	others, err := c.statusOfOthers(ctx, d)
	var lagging []string
	for _, n := range others {
		if n.Format < format {
			lagging = append(lagging, n.Replica)
		}
	}
	if len(lagging) > 0 {
		return fmt.Errorf("replica %s has not reported support for document format %d: upgrade every server first, "+
			"or run `chancery replica forget NAME` for one that is gone for good", strings.Join(lagging, ", "), format)
	}
	return err
}

// statusOfOthers reads the status record of each other live replica from the store. For a replica without a record, it
// returns one that has only the name.
func (c Config) statusOfOthers(ctx context.Context, d *document.Document) (others []statusrecord.Record, err error) {
	own := d.Own(c.Name, c.Issuance.Key) // a host that was renamed has an entry with another name
	for _, l := range d.Live() {
		if l.Replica != c.Name && (own == nil || l.ID != own.ID) {
			others = append(others, statusrecord.Record{Replica: l.Replica})
		}
	}
	if len(others) == 0 {
		return nil, nil
	}
	// A record opens only under its own trust domain, and an offline command names none, so each is tried.
	for line := range d.Domains {
		td, _ := trust.ParseDomain(line)
		records := statusrecord.Open(statusrecord.Config{
			Store: c.Store, Sealer: c.Sealer, Domain: td, Replica: c.Name, Logger: slog.New(slog.DiscardHandler),
		})
		if err := records.Read(ctx); err != nil {
			return nil, fmt.Errorf("checking which formats the replicas read: %w", err)
		}
		for _, n := range records.Others() {
			if i := slices.IndexFunc(others, func(o statusrecord.Record) bool { return o.Replica == n.Replica }); i >= 0 {
				others[i] = n
			}
		}
	}
	return others, nil
}
