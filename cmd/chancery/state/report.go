package state

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// importReport describes what an import does and what it loses. It is the output of `state import -o json`.
type importReport struct {
	DryRun          bool       `json:"dryRun"`
	TrustDomains    []string   `json:"trustDomains"`
	Exported        time.Time  `json:"exported"`
	ExportVersion   uint64     `json:"exportVersion"`
	ReplacedVersion uint64     `json:"replacedVersion,omitempty"` // absent if the store is empty
	Version         uint64     `json:"version"`
	Keys            []keyCheck `json:"keys"`
	Kept            []string   `json:"kept"`
	Lost            []string   `json:"lost"`
	Warnings        []string   `json:"warnings"`
	Creates         []string   `json:"creates"`  // directories
	Blockers        []string   `json:"blockers"` // why the import of a dry run would be refused
}

// keyCheck is the result of looking up a key in the key store.
type keyCheck struct {
	Key   string `json:"key"`
	Error string `json:"error,omitempty"`

	deleted bool // the key store has answered that it lacks the key
}

// report describes the import that results in next. kept lists what was carried over from the existing state.
func (r *restoring) report(
	ctx context.Context, next *document.Document, kept []string, keyChecks []keyCheck,
) *importReport {
	report := &importReport{
		DryRun: r.options.dryRun, TrustDomains: r.export.TrustDomains, Exported: r.export.Time,
		ExportVersion: r.export.Version, Version: next.Version, Keys: keyChecks,
		Kept: append([]string{}, kept...), Lost: []string{}, Warnings: []string{},
		Creates: append([]string{}, r.dirs...), Blockers: append([]string{}, r.blockers...),
	}
	if len(r.replaced()) == 0 {
		report.Warnings = []string{
			"The export lacks later taints, and only those in this server's audit log are applied again: rotate any " +
				"compromised key again.",
			"Revocations made after the export are lost. Find them in the audit logs " +
				`(event "admin", detail "revoke") and revoke them again.`,
			"Roots, issuers and JWT keys made after the export are lost. Their SVIDs are rejected until they are " +
				"renewed. If the bundle key was rotated since, clients reject this CA " +
				"(docs/operate/recovery.md#the-bundle-key-is-lost).",
		}
		if len(r.from.Machines) > 0 {
			report.Warnings = append(report.Warnings, "Machines evicted and registrations deleted after the export "+
				"are back. Find them in the audit logs, and remove them again.")
		}
	} else {
		report.ReplacedVersion = r.version
		if r.damaged != nil {
			report.Warnings = []string{"The stored machines and registrations are damaged, so changes to them after " +
				"the export cannot be kept. Find evictions and deletions in the audit logs, and repeat them."}
		}
	}
	r.listLosses(ctx, report, next)
	if n := len(r.from.JoinTokens) - len(next.JoinTokens); n > 0 {
		report.Warnings = append(report.Warnings, fmt.Sprintf("Unused join tokens (%d) are dropped.", n))
	}
	if n := len(r.from.Live()); n > 1 && !r.settings.Storage.Store().Shared() {
		report.Warnings = append(report.Warnings, fmt.Sprintf("The export lists %d servers, but this config has "+
			"state.sqlite, which serves only one. If they share a store such as PostgreSQL, import with their "+
			"current config instead.", n))
	}
	if name := r.settings.Storage.Store().Replica(); r.lacksLog(next.Own(name, "")) {
		report.Warnings = append(report.Warnings, fmt.Sprintf("The issuance log %s is missing. Before starting this "+
			"server, restore it or run `chancery replica forget %s`.", r.settings.LogDir(), name))
	}
	return report
}

// listLosses adds the changes that next lacks, from the stored state and, if that may not have them all, from this
// server's audit log. It taints the authorities of next that the log shows to be compromised.
func (r *restoring) listLosses(ctx context.Context, report *importReport, next *document.Document) {
	for _, stored := range r.replaced() {
		for _, loss := range backup.Losses(stored, r.from, next, time.Now()) {
			report.Lost = append(report.Lost, loss.Text)
		}
		// An intact state that descends from the export has every later change, so the audit log adds nothing.
		if !stored.Partial && backup.Compare(stored.Document, r.from) == backup.Later {
			return
		}
	}
	logged, err := backup.Logged(ctx, r.settings.AuditLog, r.export.Time, next)
	listed := slices.Sorted(slices.Values(report.Lost))
	for _, what := range logged {
		if _, found := slices.BinarySearch(listed, what); !found {
			report.Lost = append(report.Lost, what)
		}
	}
	if err != nil {
		report.Warnings = append(report.Warnings, fmt.Sprintf("The audit log may have more lost changes: %v.", err))
	}
	report.Warnings = append(report.Warnings, "Later changes that are not in this server's audit log cannot be "+
		"listed. `chancery status` names the machines that call and must enroll again.")
}

// lacksLog reports whether this server's entry lists an issuance log that it no longer has.
func (r *restoring) lacksLog(own *document.LogState) bool {
	if own == nil || own.Key == "" || r.settings.LogDir() == "" {
		return false
	}
	_, err := issuelog.PublicKey(r.settings.LogDir())
	return errors.Is(err, fs.ErrNotExist)
}

func (r *restoring) printReport(out io.Writer, report *importReport) {
	say := func(format string, args ...any) { cli.Line(out, "%s", health.OneLine(fmt.Sprintf(format, args...))) }
	e := r.export
	say("Export of %s: version %d, created %s by replica %s (%s ago).",
		strings.Join(e.TrustDomains, ", "), e.Version, e.Time.Format(time.RFC3339), e.Replica,
		health.Span(max(0, time.Since(e.Time))))
	for _, name := range slices.Sorted(maps.Keys(r.from.Domains)) {
		state := r.from.Domains[name]
		say("  trust domain %s: %s, %s", name, text.Count(len(state.Authorities), "authority"),
			text.Count(len(state.Revocations), "revocation"))
		for i := range state.Authorities {
			a := &state.Authorities[i]
			if cert, err := a.X509(); err == nil && a.State != document.StateRetiring {
				say("    %s %s, %s, until %s", a.Kind, a.ID, a.State, text.Time(cert.NotAfter))
			}
		}
	}
	for _, k := range report.Keys {
		if k.Error != "" {
			say("  key %s: MISSING, its CA cannot sign: %s", k.Key, k.Error)
		} else {
			say("  key %s: found", k.Key)
		}
	}
	if r.current == nil {
		say("%s has no document; it gets version %d.", r.settings.Storage.Store(), report.Version)
	} else {
		say("%s has version %d, which is replaced by version %d.", r.settings.Storage.Store(), r.version,
			report.Version)
	}
	for _, dir := range report.Creates {
		say("  new directory: %s", dir)
	}
	for _, what := range report.Kept {
		say("  kept: %s", what)
	}
	for _, what := range report.Lost {
		say("  lost: %s", what)
	}
	for _, warning := range report.Warnings {
		say("%s", warning)
	}
	for _, why := range report.Blockers {
		say("The export is valid, but the import would be refused: %s", why)
	}
}

// keyTime bounds the key store lookups.
const keyTime = 20 * time.Second

// checkKeys looks up the keys that the document refers to in the key store.
func (r *restoring) checkKeys(ctx context.Context, next *document.Document) []keyCheck {
	refs := slices.Sorted(maps.Keys(next.KeyRefs()))
	checks := []keyCheck{}
	if len(refs) == 0 {
		return checks
	}
	ctx, cancel := context.WithTimeout(ctx, keyTime)
	defer cancel()
	kept, err := r.settings.Sources.OpenKeys(ctx, r.sealer, slog.New(slog.DiscardHandler))
	if err == nil && kept == nil {
		err = errors.New("no key store is configured; set `keys`")
	}
	if kept != nil {
		defer kept.Close()
	}
	for _, ref := range refs {
		why := err
		if why == nil {
			_, why = kept.Open(ctx, ref)
		}
		check := keyCheck{Key: ref}
		if why != nil {
			check.Error = why.Error()
			check.deleted = errors.Is(why, keys.ErrNotFound)
		}
		checks = append(checks, check)
	}
	return checks
}

// checkKeysExist refuses to replace a stored state with one that cannot sign its certificates or CRLs. That happens
// with a backup from before a root rotation, which deletes the keys that it retires.
func (r *restoring) checkKeysExist(next *document.Document, checks []keyCheck) error {
	if r.data == nil {
		return nil
	}
	for _, state := range next.Domains {
		for _, a := range state.Authorities {
			deleted := slices.ContainsFunc(checks, func(c keyCheck) bool { return c.deleted && c.Key == a.KeyRef })
			// The key of a prepared authority is not needed, because its rotation can be aborted again.
			needed := deleted && a.State != document.StatePrepared
			if cert, err := a.X509(); needed && err == nil && time.Now().Before(cert.NotAfter) {
				return fmt.Errorf("the key store lacks key %s of the export's %s %s, as after a rotation that has "+
					"deleted it; restore a later export, or correct `keys` in the config", a.KeyRef, a.State, a.Kind)
			}
		}
	}
	return nil
}
