package document

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/lib/strictjson"
)

// A document's Format is the format at which the state was initialized, or to which it was raised since. It is the
// limit for everything that the servers store, and a binary refuses a document whose Format it does not know. A change
// keeps it, unless the change calls PermitFormat or SetFormat; see SettleFormat.
//
// To add a stored field, give it the next format, describe that in formatAdds, and return it from Needs.

// Document formats.
const (
	legacyFormat = 3 // adds the bundle key and rotations
	Format       = 4 // adds migrations and federation
	// MaxFormat adds machines and JWT keys. Despite its name, NewestFormat is the newest that this binary reads.
	MaxFormat      = 5
	DeadlineFormat = 6 // adds the deadline of a rotation in progress
	RowsFormat     = 7 // moves entries to the store's rows
	// FollowedFormat adds SPIRE's bundle, the names and lifetimes of registrations, and last-seen times.
	FollowedFormat = 8
	MaxTTLFormat   = 9 // adds the lifetimes of replicas' certificates; see LastExpiry
	// SuccessorFormat adds ML-DSA SVIDs, CAs that sign with ML-DSA-87, and the recorded certificates of admins.
	SuccessorFormat = 10
	// FleetFormat adds the state of a followed parent CA, and the reports of the downstream servers that follow this one.
	FleetFormat = 11
	// UndoFormat adds the old root that a rotation keeps, the hold after failures, the probes of registrations, a
	// request for each root, readmitted roots, the replaced credentials of clusters, the key history, the key types of
	// registrations, and derived common names as the default.
	UndoFormat = 12
	// CrossFormat adds the cross-certificates of generated roots, and cross-signing as the default.
	CrossFormat = 13
	// NamedFormat adds nothing to the document. It lets replicas write status records with named fields.
	NamedFormat = 14
)

// formatAdds tells users what needs each format.
var formatAdds = [...]string{
	legacyFormat:   "rotations",
	Format:         "a trust domain migration or a federated bundle",
	MaxFormat:      "machines, join tokens, registrations or JWT keys",
	DeadlineFormat: "the deadline of a rotation in progress",
	RowsFormat:     "machines and registrations in rows",
	FollowedFormat: "SPIRE's bundle, names or lifetimes of registrations, or last-seen times of machines",
	MaxTTLFormat:   "the longest certificate lifetime of each server",
	SuccessorFormat: "a root rotation with a share, a root with ML-DSA SVIDs, an ML-DSA-87 key, or " +
		"recorded admin certificates",
	FleetFormat: "a followed parent CA, or the downstream servers that follow this one",
	UndoFormat: "an old root kept for undo, a rotation that failures have paused, a readmitted root, a " +
		"cluster's replaced credential, a recovery key, a rotated bundle key, or a registration with probes, " +
		"a key type or keys in memory",
	CrossFormat: "the cross-certificate of a generated root",
	NamedFormat: "status records with named fields",
}

// releases lists the newest format that each earlier release reads, in order.
var releases = []struct {
	name  string
	reads int
}{
	{"0.1.0", Format}, {"0.2.0", MaxFormat}, {"0.3.0", FollowedFormat}, {"0.4.0", FleetFormat}, {"0.5.0", UndoFormat},
	{"0.6.0", CrossFormat}, {"0.7.0", CrossFormat},
}

// NewestFormat returns the newest document format that this binary reads. A new installation starts with it.
func NewestFormat() int { return len(formatAdds) - 1 }

// Needs returns the lowest format that can express the document.
func (d *Document) Needs() int {
	if d.hasCrossSigning() {
		return CrossFormat
	}
	if d.hasUndo() || d.hasRegistrationPrograms() || d.DerivedNames {
		return UndoFormat
	}
	if d.hasHierarchy() {
		return FleetFormat
	}
	if d.hasPostQuantum() || d.hasAdminCertificates() || d.hasPartial() {
		return SuccessorFormat
	}
	if d.hasMaxTTLs() {
		return MaxTTLFormat
	}
	if d.hasFollowed() || d.hasLastSeen() || d.hasRegistrationTerms() {
		return FollowedFormat
	}
	if d.Rows != nil {
		return RowsFormat
	}
	for _, s := range d.Domains {
		if s != nil && s.Rotation != nil && !s.Rotation.Deadline.IsZero() {
			return DeadlineFormat
		}
	}
	if d.hasEnrollment() || len(d.Registrations) > 0 || d.hasJWTKeys() {
		return MaxFormat
	}
	if len(d.Foreign) > 0 {
		return Format
	}
	if d.anyDomain((*DomainState).hasMigration) {
		return Format
	}
	return legacyFormat
}

// hasMigration reports whether the state has any trace of a migration to another trust domain.
func (s *DomainState) hasMigration() bool {
	migrating := s.Rotation != nil && s.Rotation.Migration != nil
	return s.Domain != "" || len(s.Former) > 0 || migrating ||
		slices.ContainsFunc(s.Past, func(p PastRotation) bool { return p.Migration != nil }) ||
		slices.ContainsFunc(s.Authorities, func(a Authority) bool { return a.Domain != "" })
}

// Allows reports whether data of a format can be stored without locking out a release that reads the document now.
func (d *Document) Allows(format int) bool {
	return format <= d.Format || (lastLockedOut(format) == lastLockedOut(d.Format) &&
		format <= releases[len(releases)-1].reads)
}

// lastLockedOut returns the newest release that cannot read a format, or "".
func lastLockedOut(format int) (name string) {
	for _, r := range releases {
		if r.reads < format {
			name = r.name
		}
	}
	return name
}

// formatIntent is what a change in progress has declared about the format. It is never stored.
type formatIntent struct {
	set     int // see SetFormat; 0 for none
	permit  int // see PermitFormat
	reason  string
	rowsUse int // see CountRow
}

// PermitFormat lets the change in progress raise the stored format up to format, if it needs that. Only what an admin
// has asked for or configured may call it. reason completes "raised for".
func (d *Document) PermitFormat(format int, reason string) {
	if format > d.intent.permit {
		d.intent.permit = format
		d.intent.reason = reason
	}
}

// SetFormat makes the change in progress raise or lower the stored format to exactly format.
func (d *Document) SetFormat(format int, reason string) {
	d.intent.set = format
	d.intent.reason = reason
}

// CountRow subjects an entry that the change in progress writes to rows to SettleFormat, because Needs cannot see it.
func (d *Document) CountRow(r store.Row) error {
	if d.Allows(NewestFormat()) {
		return nil
	}
	var alone Document
	err := alone.SetInline(r)
	if need := alone.Needs(); !d.Allows(need) {
		d.intent.rowsUse = max(d.intent.rowsUse, need)
	}
	return err
}

// SettleFormat completes a change of before: it sets d.Format, and returns the reason if that differs from the stored
// one. It returns a *FormatError if the change needs a format that is neither allowed nor permitted.
func (d *Document) SettleFormat(before *Document) (reason string, err error) {
	intent := d.intent
	need := max(d.Needs(), intent.rowsUse)
	d.intent = formatIntent{}
	d.Format = max(before.Format, need)
	switch {
	case intent.set > NewestFormat():
		return "", fmt.Errorf("format %d is unknown; this binary supports up to %d", intent.set, NewestFormat())
	case intent.set != 0 && need > intent.set:
		return "", fmt.Errorf("the state cannot have format %d, because it holds data of format %d: %s. Remove "+
			"that first%s", intent.set, need, formatAdds[need], d.exampleOf(need))
	case intent.set != 0:
		d.Format = intent.set
		d.endEndorsements(before)
		return intent.reason, nil
	case need <= before.Format:
		return "", nil
	case need <= intent.permit:
		return intent.reason, nil
	case before.Allows(need):
		return formatAdds[need], nil
	}
	return "", &FormatError{Stored: before.Format, Needed: need}
}

// exampleOf names a cluster or a registration that needs a format, if the document itself holds one.
func (d *Document) exampleOf(format int) string {
	if format == FleetFormat {
		return d.exampleOfDownstream()
	}
	for _, id := range slices.Sorted(maps.Keys(d.Registrations)) {
		r := d.Registrations[id]
		if format == UndoFormat && r != nil && r.DescribesPrograms() {
			return fmt.Sprintf(", such as the probes, key type or keys-in-memory of registration %s (%s)", id, r.Path)
		}
		if format == FollowedFormat && r != nil && r.HasTerms() {
			return fmt.Sprintf(", such as the names or lifetimes of registration %s (%s)", id, r.Path)
		}
	}
	return ""
}

// DropOptional removes the data that a format lacks and that the servers can work without.
func (d *Document) DropOptional(format int) {
	if format < CrossFormat {
		d.forgetCrossSigning()
	}
	if format < UndoFormat {
		d.forgetUndo()
		d.DerivedNames = false
		d.RegistrationPrograms = d.RegistrationPrograms && d.Rows != nil
	}
	if format < FleetFormat {
		d.dropForgottenJoins()
	}
	if format < SuccessorFormat {
		d.forgetAdminCertificates()
	}
	if format < MaxTTLFormat {
		d.forgetMaxTTLs()
	}
	if format < FollowedFormat {
		d.forgetContacts()
		d.RegistrationTerms = d.RegistrationTerms && d.Rows != nil // inline registrations show their terms
	}
}

// FormatError means that a change has to wait until an admin finishes the upgrade.
type FormatError struct{ Stored, Needed int }

// Feature says what needs the format.
func (e *FormatError) Feature() string { return formatAdds[e.Needed] }

// Error names the command that ends the wait.
func (e *FormatError) Error() string {
	return fmt.Sprintf("storing %s needs state format %d, but the state has format %d; run `chancery state upgrade` "+
		"once you no longer need to roll back", e.Feature(), e.Needed, e.Stored)
}

// FormatEffect tells a user what raising the format means for earlier releases. It is empty if none is locked out.
func FormatEffect(from, to int) string {
	last := lastLockedOut(to)
	if to <= from || (&Document{Format: from}).Allows(to) {
		return ""
	} else if last == lastLockedOut(from) { // a release that this binary does not list
		last = fmt.Sprintf("that read only format %d", from)
	} else {
		last = "up to " + last
	}
	return fmt.Sprintf("Releases %s cannot start on format %d. To go back to one, first run "+
		"`chancery state downgrade --to %d`.", last, to, max(from, legacyFormat))
}

// decodeAnyFormat decodes the JSON of a document.
func decodeAnyFormat(raw []byte) (*Document, error) {
	var stored struct{ Format int }
	err := json.Unmarshal(raw, &stored)
	d := new(Document)
	switch {
	case err != nil:
		return nil, fmt.Errorf("authority document: %w", err)
	case stored.Format > NewestFormat():
		return nil, fmt.Errorf("authority document has format %d; this binary supports up to %d: use a newer one. To "+
			"go back to this release, import an export from before `chancery state upgrade` into an empty store "+
			"(docs/reference/upgrades.md#roll-back)", stored.Format, NewestFormat())
	case stored.Format < migrate.Target:
		d.MigratedFrom = stored.Format
		raw, err = migrate.Document(raw, stored.Format)
		if err != nil {
			return nil, fmt.Errorf("migrating the authority document from format %d: %w", stored.Format, err)
		}
	}
	if err := strictjson.Unmarshal(raw, d); err != nil {
		return nil, fmt.Errorf("authority document: %w", err)
	}
	return d, nil
}

// StoredFormat returns the format that the document has in the store.
func (d *Document) StoredFormat() int { return cmp.Or(d.MigratedFrom, d.Format) }

// anyDomain reports whether the state of some trust domain matches. It skips the nil states of an unchecked document.
func (d *Document) anyDomain(match func(*DomainState) bool) bool {
	for _, s := range d.Domains {
		if s != nil && match(s) {
			return true
		}
	}
	return false
}
