package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/names"
)

// This file decides what a restore stores. Up to three documents are involved: the backup to restore, the existing
// state, and the cluster's latest scheduled backup. The result starts from one of the first two, and keeps the taints,
// revocations and evictions of all three.

// existingState is the annotation of the Secret with the backup by which an admin decides about a stored state whose
// changes the restore would undo.
const (
	existingState = "chancery.dev/existing-state"
	keepState     = "keep"
	replaceState  = "replace"
)

// maxListed limits the changes that a refusal lists.
const maxListed = 20

// restoration is a restore of one backup.
type restoration struct {
	config    Config
	sealer    *keys.Sealer
	export    *document.Export
	backup    *document.Document // the document in export
	choice    string             // the admin's decision: keepState, replaceState or ""
	latest    *document.Document // the cluster's latest backup, or nil
	latestErr error              // why the latest backup could not be read
}

// write stores the backup, or the existing state, as the start of a new epoch, and describes the result.
func (r restoration) write(ctx context.Context, st store.Store) (report string, err error) {
	var current *document.Document
	var existing backup.State
	stored, err := rows.Load(ctx, st, r.sealer)
	// A document that comes with an error is readable, but its rows (machines and registrations) are damaged.
	if stored != nil {
		current = stored.Document
		existing = backup.State{Name: "the stored state", Partial: err != nil}
		existing.Document, err = stored.Inline()
	}
	remedy := fmt.Sprintf("to replace it with the backup, run `kubectl -n %s annotate secrets --all --overwrite "+
		"chancery.dev/allow-deletion=true && kubectl -n %[1]s delete secrets --all`", r.config.State.Namespace)
	switch {
	case errors.Is(err, store.ErrMissing): // the store is empty, as it usually is for a restore
	case err != nil:
		return "", fmt.Errorf("cannot open the existing CA: %w; %s", err, remedy)
	case backup.Compare(current, r.backup) == backup.Unrelated:
		return "", fmt.Errorf("the existing CA is not the one in the backup; %s", remedy)
	}
	now := time.Now().UTC().Truncate(time.Second)
	next, lines, err := r.plan(existing, now)
	if err != nil {
		return "", err
	}
	if err := expiredRoots(r.config, next); err != nil {
		lines = append(lines, fmt.Sprintf("Warning: no server becomes ready, because %v.", err))
	}
	// Declare every replica's log dead, because it is unknown which volumes have survived. A server that has its log
	// revives its entry, one without registers anew, and rotations do not wait for servers that never start.
	for i := range next.Logs {
		if next.Logs[i].DeclaredDead == nil {
			next.Logs[i].DeclaredDead = &now
		}
	}
	if next, err = rows.Stage(ctx, st, next, current); err != nil {
		return "", err
	}
	data, err := next.Encode(r.sealer)
	if err != nil {
		return "", err
	}
	if current == nil {
		err = st.Create(ctx, next.Version, data)
	} else {
		err = st.Replace(ctx, current.Version, next.Version, data)
	}
	return strings.Join(lines, "\n") + "\n", err
}

// plan returns the document to store, and the lines of the report. existing has no document if the store is empty.
func (r restoration) plan(existing backup.State, now time.Time) (*document.Document, []string, error) {
	var others []backup.State
	if existing.Document != nil {
		others = append(others, existing)
	}
	restored, kept, err := backup.Merge(r.backup, backup.VersionFor(r.backup.Version, r.export.Time, now),
		document.Import{Time: now, Actor: restoreActor, Exported: r.export.Time}, append(others, r.latestState()...)...)
	if err != nil {
		return nil, nil, err
	}
	var losses []backup.Loss
	if existing.Document != nil {
		losses = backup.Losses(existing, r.backup, restored, now)
		if keep, err := r.keeps(existing, losses); err != nil {
			return nil, nil, err
		} else if keep {
			return r.planKeep(existing, restored, now)
		}
	}
	lines := []string{fmt.Sprintf("Restored the CA of %s from the backup of %s.", r.config.Domain,
		text.Time(r.export.Time))}
	lines = slices.Concat(lines, damageLines(existing), keptLines(kept), lostLines(losses))
	// Add the warnings about the latest backup, without the losses that are listed already.
	listed := slices.Sorted(slices.Values(lines))
	return restored, append(lines, slices.DeleteFunc(r.compareLatest(r.backup, restored, now), func(line string) bool {
		_, found := slices.BinarySearch(listed, line)
		return found
	})...), nil
}

// keeps reports whether the existing state stays. losses is what a restore of the backup would undo. The admin's choice
// decides if there is one. Otherwise, if a change by an admin would be lost, keeps returns an error that asks for that
// choice. If none would, the state stays only if it descends from the backup.
func (r restoration) keeps(existing backup.State, losses []backup.Loss) (bool, error) {
	if r.choice != "" {
		return r.choice == keepState, nil
	}
	relation := backup.Compare(existing.Document, r.backup)
	losses = slices.DeleteFunc(slices.Clone(losses), func(l backup.Loss) bool {
		return l.Kind == backup.Superseded || (l.Kind == backup.OfIssuer && relation == backup.Later)
	})
	if len(losses) == 0 {
		return relation == backup.Later, nil
	}
	lines := lostLines(losses[:min(len(losses), maxListed)])
	if len(losses) > maxListed {
		lines = append(lines, fmt.Sprintf("  and %d more", len(losses)-maxListed))
	}
	annotate := fmt.Sprintf("kubectl -n %s annotate secret %s %s", r.config.Namespace, r.config.RestoreFrom,
		existingState)
	return false, fmt.Errorf("the stored state has changes that the backup of %s would undo, so nothing was "+
		"restored:\n%s\nRun `%s=%s` to restore the backup, or `%[3]s=%[5]s` to keep the stored state, and repeat the "+
		"upgrade. Both keep all taints, revocations and evictions", text.Time(r.export.Time),
		strings.Join(lines, "\n"), annotate, replaceState, keepState)
}

// planKeep returns the document to store, and the lines of the report, if the existing state stays. restored is what a
// restore would have stored. It supplies the machines and registrations if the existing ones are damaged.
func (r restoration) planKeep(
	existing backup.State, restored *document.Document, now time.Time,
) (*document.Document, []string, error) {
	base := *existing.Document
	if existing.Partial {
		base.Machines = restored.Machines
		base.JoinTokens = restored.JoinTokens
		base.UsedTokens = restored.UsedTokens
		base.Evictions = restored.Evictions
		base.Registrations = restored.Registrations
	}
	next, kept, err := backup.Merge(&base, backup.VersionAt(now),
		document.Import{Time: now, Actor: restoreActor, Exported: now},
		append(r.latestState(), backup.State{Document: r.backup, Name: "the backup to restore"})...)
	if err != nil {
		return nil, nil, err
	}
	origin := &base
	switch lastImport := existing.Imported; {
	case existing.Partial: // the result lacks the entries of later backups, so it must not pass for their descendant
		origin = r.backup
		next.Imported.Version = r.backup.Version
		next.Imported.Exported = r.export.Time
	case lastImport != nil && r.latest != nil && document.SameEpoch(lastImport.Version, r.latest.Version):
		// A document records one ancestor, and the next backup needs the one that relates it to the latest.
		next.Imported.Version = lastImport.Version
		next.Imported.Exported = lastImport.Exported
	}
	why := "which descends from the backup and has all of its contents"
	if r.choice == keepState {
		why = "as the annotation " + existingState + " asks"
	}
	lines := []string{fmt.Sprintf("Keeping the existing CA of %s, %s.", r.config.Domain, why)}
	return next, slices.Concat(lines, damageLines(existing), keptLines(kept), r.compareLatest(origin, next, now)), nil
}

// latestState returns the cluster's latest backup, if it is of this CA.
func (r restoration) latestState() []backup.State {
	if r.latest == nil || backup.Compare(r.latest, r.backup) == backup.Unrelated {
		return nil
	}
	return []backup.State{{Document: r.latest, Name: "the cluster's latest backup"}}
}

// compareLatest warns if the cluster's latest backup has changes that next, which starts from base, lacks.
func (r restoration) compareLatest(base, next *document.Document, now time.Time) []string {
	name := fmt.Sprintf("Secret %s/%s", r.config.BackupNamespace, names.LatestBackup)
	if r.latestErr != nil {
		return []string{fmt.Sprintf("Warning: %s may hold a later backup, whose taints, revocations and evictions "+
			"were not kept, because it cannot be read: %v", name, r.latestErr)}
	}
	if r.latest == nil || backup.Lacks(next, r.latest, now) == "" {
		return nil
	}
	const effect = "Scheduled backups fail until you restore it or delete that Secret."
	// The list has one element if the latest backup is of this CA, and none otherwise.
	for _, latest := range r.latestState() {
		return append([]string{fmt.Sprintf("Warning: %s holds a later backup. %s", name, effect)},
			lostLines(backup.Losses(latest, base, next, now))...)
	}
	return []string{fmt.Sprintf("Warning: %s holds a backup of another CA. %s", name, effect)}
}

func damageLines(existing backup.State) []string {
	if !existing.Partial {
		return nil
	}
	return []string{
		"The stored machines and registrations were damaged; those of the backup replace them.",
		"Repeat the evictions and deletions made after the backup.",
	}
}

func keptLines(kept []string) []string {
	return collect.Map(kept, func(what string) string { return "  kept: " + what })
}

func lostLines(losses []backup.Loss) []string {
	return collect.Map(losses, func(loss backup.Loss) string { return "  lost: " + loss.Text })
}
