package registrations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/text"
)

// Reasons of refusals, besides those of names in package csr. They are stable.
const (
	ReasonInvalid     = "REGISTRATION_INVALID"
	ReasonConflict    = "REGISTRATION_CONFLICT"
	ReasonUnknown     = "REGISTRATION_UNKNOWN"
	ReasonLimit       = "REGISTRATION_LIMIT"
	ReasonFile        = "FILE_INVALID"
	ReasonUnsupported = "ENTRY_UNSUPPORTED"
)

func invalid(reason string, err error) *access.Rejection {
	return &access.Rejection{Code: codes.InvalidArgument, Reason: reason, Message: err.Error()}
}

// failed returns the gRPC status for the error of a command, and writes one audit record about it. That record is
// needed because the log may already have the command's changes, and must not suggest that they were made.
func (g *Registry) failed(actor, command string, err error) error {
	if errors.Is(err, rows.ErrFull) || errors.Is(err, rows.ErrTooLarge) {
		err = access.Reject(ReasonLimit, "%v", err)
	}
	r, refused := errors.AsType[*access.Rejection](err)
	if !refused {
		// Not "failed": after a timeout or a lost connection, the store may still make the change.
		detail := fmt.Sprintf("%s: not confirmed: %v", command, err)
		_ = g.config.Log.Append(audit.Record{Event: audit.Admin, Actor: actor, Detail: detail}) // err matters more
		return access.ChangeError(err, listCommand)
	}
	r.Record(g.config.Log, actor, command)
	return r.Status()
}

// entry is a registration with its ID.
type entry = rows.Entry[document.Registration]

// change is the creation of after, the deletion of before, or the replacement of before with after. An absent side is
// the zero entry.
type change struct{ before, after entry }

// record returns the audit record of one change. A record for the whole request follows those of its changes.
func (c change) record(actor string) audit.Record {
	id := cmp.Or(c.before.Name, c.after.Name)
	return audit.Record{Event: audit.Admin, Actor: actor, Target: id, Detail: c.String()}
}

func (c change) String() string {
	switch {
	case c.before.Value == nil:
		return fmt.Sprintf("registration create %s: %s", c.after.Name, summary(c.after.Value))
	case c.after.Value == nil:
		return fmt.Sprintf("registration delete %q", c.before.Name)
	}
	return fmt.Sprintf("registration update %s to %s: %s", c.before.Name, c.after.Name, summary(c.after.Value))
}

// summary describes a registration for the audit log.
func summary(r *document.Registration) string {
	description := fmt.Sprintf("%s on %s, selectors %q, hint %q", r.Path, targetOf(r), r.Selectors, r.Hint)
	if len(r.DNSNames) > 0 {
		description += fmt.Sprintf(", DNS names %q", r.DNSNames)
	}
	if r.CommonName != "" {
		description += fmt.Sprintf(", common name %q", r.CommonName)
	}
	if r.TTL != 0 {
		description += ", TTL " + text.FlagValue(seconds(r.TTL))
	}
	if r.JWTTTL != 0 {
		description += ", JWT TTL " + text.FlagValue(seconds(r.JWTTTL))
	}
	if r.KeyType != "" {
		description += ", key type " + r.KeyType
	}
	if len(r.Probes) > 0 {
		description += fmt.Sprintf(", probes %q", r.Probes)
	}
	if r.KeysInMemory {
		description += ", keys in memory"
	}
	return description
}

// transact plans changes and, unless dryRun is set, audits and stores them. The audit log must be written before the
// store, so it calls plan twice: in a trial, whose changes it audits, and in the real transaction. It stores nothing if
// the two plans differ.
func (g *Registry) transact(
	ctx context.Context, actor, command string, dryRun bool, plan func(*rows.Tx) ([]change, error),
) (changes []change, err error) {
	err = g.config.Rows.Try(ctx, func(tx *rows.Tx) (err error) {
		if changes, err = plan(tx); err != nil {
			return err
		}
		return g.write(tx, changes)
	})
	if err == nil {
		err = g.warnOfTeams(ctx, changes...)
	}
	if err != nil {
		return nil, g.failed(actor, command, err)
	}
	if dryRun {
		g.config.RecordRead(actor, command+", dry run")
		return changes, nil
	}
	if err := g.audit(ctx, actor, command, changes); err != nil {
		return nil, err
	}
	err = g.config.Rows.Change(ctx, func(tx *rows.Tx) error {
		again, err := plan(tx)
		if err != nil {
			return err
		}
		if !slices.EqualFunc(changes, again, func(a, b change) bool {
			return a.before.Name == b.before.Name && a.after.Name == b.after.Name
		}) {
			return access.Reject(ReasonConflict, "the registrations were changed meanwhile; run the command again")
		}
		return g.write(tx, again)
	})
	if err != nil {
		return nil, g.failed(actor, command, err)
	}
	return changes, nil
}

// audit records each change. It waits for the disk only at every perSync-th record and at the end, which also makes the
// earlier records durable.
func (g *Registry) audit(ctx context.Context, actor, command string, changes []change) error {
	const perSync = 500
	for i, c := range changes {
		write := g.config.Log.AppendAsync
		if i%perSync == perSync-1 {
			write = g.config.Log.Append
		}
		if err := write(c.record(actor)); err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
	}
	return access.Record(ctx, g.config.Log, actor, command+": "+text.Count(len(changes), "change"))
}

// write makes changes in a transaction, and checks the machines and groups that gain a registration.
func (g *Registry) write(tx *rows.Tx, changes []change) error {
	for _, c := range changes {
		if c.before.Value != nil {
			rows.DeleteRegistration(tx, c.before.Name)
		}
	}
	byTarget := map[rows.Tag]map[string]entry{} // by keyOf
	for _, c := range changes {
		r := c.after.Value
		if r == nil {
			continue
		}
		tag := rows.TargetOf(r)
		if byTarget[tag] == nil {
			byTarget[tag] = map[string]entry{}
			for _, e := range rows.Registrations.Find(tx, tag) {
				byTarget[tag][keyOf(e.Value)] = e
			}
		}
		if err := admit(byTarget[tag], r); err != nil {
			return err
		}
		byTarget[tag][keyOf(r)] = c.after
		rows.Registrations.Put(tx, c.after.Name, r)
		if c.before.Value != nil {
			rows.RecordUpdate(tx, c.after.Name, time.Now())
		}
	}
	return nil
}

// admit checks that a new registration is no duplicate, and is within its target's limit. others are the target's
// registrations, by keyOf.
func admit(others map[string]entry, r *document.Registration) error {
	if other, found := others[keyOf(r)]; found {
		return access.Reject(ReasonConflict, "registration %s has the same SPIFFE ID, target and selectors; "+
			"change its hint, names or lifetimes with `chancery registration update %[1]s`", other.Name)
	}
	if len(others) >= maxPerTarget {
		return access.Reject(ReasonLimit,
			"%s would have more than %d registrations, which is the limit", targetOf(r), maxPerTarget)
	}
	return nil
}

// grantOf returns a key that is equal for the registrations that give the same SPIFFE ID on the same machine or group.
func grantOf(r *document.Registration) string { return targetOf(r) + " " + r.Path }

// keyOf returns a key that is equal for registrations that cannot both exist: the same grant with the same selectors.
func keyOf(r *document.Registration) string {
	return grantOf(r) + "\n" + strings.Join(r.Selectors, "\n")
}

// replacing returns the change that puts r in the place of a registration. r gets the old one's creation time, and so
// its place in the order.
func replacing(before entry, r *document.Registration) change {
	after := *r
	after.Created = before.Value.Created
	return change{before, entry{Name: idOf(r), Value: &after}}
}

// describeChanges converts changes for a response.
func (g *Registry) describeChanges(changes []change) (all []*adminv1.RegistrationChange) {
	describe := g.describer()
	for _, c := range changes {
		m := new(adminv1.RegistrationChange)
		if c.before.Value != nil {
			m.Before = describe(c.before.Name, c.before.Value)
		}
		if c.after.Value != nil {
			m.After = describe(c.after.Name, c.after.Value)
			m.Warnings = g.warnings(c.after.Value)
		}
		all = append(all, m)
	}
	return all
}
