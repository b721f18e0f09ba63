package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	statestore "github.com/chancery-project/chancery/ca/store/kube"
	"github.com/chancery-project/chancery/internal/kube/layout"
	"github.com/chancery-project/chancery/internal/machine/rows"
	"github.com/chancery-project/chancery/internal/server"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// usedAt is the annotation of a Secret that was restored. Each is restored once, so that a value left in the release
	// cannot bring back an old state.
	usedAt = "chancery.dev/restored-at"
	// restoreActor is recorded in the document and in the audit logs.
	restoreActor = "Helm value restoreFrom"
)

// restore is Prepare for a release with Config.RestoreFrom. sealer is nil if the sealing key is missing.
func (k *cluster) restore(ctx context.Context, c Config, sealer *keys.Sealer, out io.Writer) error {
	if sealer == nil {
		return fmt.Errorf("restoreFrom needs the sealing key of the backup; create Secret %s/%s from it "+
			"(docs/recovery.md)", c.Namespace, layout.KeySecret)
	}
	source, state := new(corev1.Secret), new(corev1.Secret)
	name := fmt.Sprintf("Secret %s/%s", c.Namespace, c.RestoreFrom)
	found, err := k.get(ctx, "secrets", c.Namespace, c.RestoreFrom, source)
	if err != nil {
		return err
	}
	if _, err := k.get(ctx, "secrets", k.config.Namespace, k.config.Name, state); err != nil {
		return err
	}
	switch hasCA, used := len(state.Data) > 0, source.Annotations[usedAt]; {
	case hasCA && (used != "" || !found && state.Annotations[layout.RestoredFrom] == c.RestoreFrom):
		return verify(ctx, c, sealer, out)
	case !found:
		return fmt.Errorf("restoreFrom names %s, which does not exist; create it from a backup (docs/recovery.md)", name)
	case used != "":
		return fmt.Errorf("namespace %s holds no CA, and %s was already restored at %.30s; delete that Secret and "+
			"create it from your newest backup (docs/recovery.md)", k.config.Namespace, name, used)
	case len(source.Data) != 1:
		return fmt.Errorf("%s has %d keys; it must have one, with the backup", name, len(source.Data))
	}
	export, backup, err := k.openRestore(ctx, c, slices.Collect(maps.Values(source.Data))[0], sealer)
	if err != nil {
		return fmt.Errorf("cannot restore the backup in %s with the sealing key in Secret %s/%s: %w",
			name, c.Namespace, layout.KeySecret, err)
	}
	if err := checkDomain(backup, c.Domain, "the backup"); err != nil {
		return err
	}
	if err := k.createNamespace(ctx); err != nil {
		return err
	}
	st, err := statestore.Create(ctx, k.config, nil)
	if err != nil {
		return err
	}
	defer st.Close()
	for range 10 { // servers may be running
		if err = writeRestored(ctx, c, st, sealer, export, backup, out); !errors.Is(err, store.ErrConflict) {
			break
		}
	}
	if err != nil {
		return err
	}
	// If these fail, the next attempt finds the restored state and keeps its contents.
	if err := k.annotate(ctx, k.config.Namespace, k.config.Name,
		map[string]any{layout.Marker: nil, layout.RestoredFrom: c.RestoreFrom}); err != nil {
		return err
	}
	return k.annotate(ctx, c.Namespace, c.RestoreFrom, map[string]any{usedAt: text.Time(time.Now())})
}

// writeRestored stores the newer of the backup and the surviving state as the start of a new epoch.
func writeRestored(
	ctx context.Context, c Config, st store.Store, sealer *keys.Sealer, export *document.Export,
	backup *document.Document, out io.Writer,
) error {
	var present, inline *document.Document // inline is present with its entries
	var version uint64
	stored, err := rows.Load(ctx, st, sealer)
	damaged := stored != nil && err != nil // only its rows are
	if stored != nil {
		present, version = stored.Document, stored.Document.Version
		inline, err = stored.Inline()
	}
	remedy := fmt.Sprintf("to replace it with the backup, delete namespace %s", c.State.Namespace)
	switch {
	case errors.Is(err, store.ErrMissing):
	case err != nil:
		return fmt.Errorf("cannot open the existing CA: %w; %s", err, remedy)
	case !sameCA(present, backup):
		return fmt.Errorf("the existing CA is not the one in the backup; %s", remedy)
	}
	now := time.Now().UTC().Truncate(time.Second)
	from, exported := backup, export.Time
	if present != nil && present.Version >= backup.Version {
		from, exported = inline, now
		if damaged {
			from.Machines, from.JoinTokens, from.UsedTokens = backup.Machines, backup.JoinTokens, backup.UsedTokens
			from.Evictions, from.Registrations = backup.Evictions, backup.Registrations
		}
	}
	next, err := from.ReissueBy(max(version, versionAt(now)),
		document.Import{Time: now, Actor: restoreActor, Exported: exported})
	if err != nil {
		return err
	}
	var kept []string
	if present != nil && from == backup {
		kept = document.KeepExport(next, inline)
	}
	// Which volumes survive is unknown here. A server that has its log revives its entry, one without registers anew,
	// and rotations do not wait for those that never start.
	for i := range next.Logs {
		if next.Logs[i].DeclaredDead == nil {
			next.Logs[i].DeclaredDead = &now
		}
	}
	if next, err = rows.Stage(ctx, st, next, present); err != nil {
		return err
	}
	data, err := next.Encode(sealer)
	if err != nil {
		return err
	}
	if present == nil {
		err = st.Create(ctx, next.Version, data)
	} else {
		err = st.Replace(ctx, version, next.Version, data)
	}
	if err != nil {
		return err
	}
	if from == inline {
		fmt.Fprintf(out, "Keeping the existing CA of %s, which is no older than the backup.\n", c.Domain)
	} else {
		fmt.Fprintf(out, "Restored the CA of %s from the backup of %s.\n", c.Domain, text.Time(export.Time))
	}
	if damaged {
		fmt.Fprintln(out, "The stored machines and registrations were damaged; those of the backup replace them.")
		fmt.Fprintln(out, "Repeat the evictions and deletions made after the backup.")
	}
	for _, what := range kept {
		fmt.Fprintf(out, "  kept: %s\n", what)
	}
	return nil
}

// versionAt returns a version whose epoch counts minutes. Surviving volumes and agents may have seen an earlier restore
// that the backup predates, and Prepare cannot ask them, so only the clock orders restores.
func versionAt(now time.Time) uint64 {
	return uint64(max(0, now.Sub(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))/time.Minute)) << 32
}

// sameCA reports whether two documents share a bundle key or an authority.
func sameCA(a, b *document.Document) bool {
	for name, x := range a.Domains {
		y := b.Domains[name]
		if y == nil {
			continue
		}
		if key := x.PublicBundleKey(); key != nil && bytes.Equal(key, y.PublicBundleKey()) {
			return true
		}
		for _, authority := range x.Authorities {
			if y.Get(authority.Kind, authority.ID) != nil {
				return true
			}
		}
	}
	return false
}

// auditRestore records a restore in the audit log of a server that has not run since. Prepare has no audit log.
func auditRestore(ctx context.Context, s *server.Settings) error {
	st, err := s.OpenState(ctx)
	if err != nil {
		return err
	}
	defer st.Store.Close()
	by := st.Document.Imported
	if by == nil || by.Actor != restoreActor {
		return nil
	}
	if m, err := replica.ReadMark(s.Place().Mark(), s.Domain(), st.Sealer); err == nil &&
		m.Version>>32 >= st.Document.Version>>32 {
		return nil
	}
	log, err := s.OpenAuditLog()
	if err != nil {
		return err
	}
	defer log.Close()
	return log.Append(audit.Record{Event: audit.Admin, Actor: by.Actor, Detail: fmt.Sprintf(
		"state import of version %d, exported at %s, on %s", by.Version, text.Time(by.Exported), text.Time(by.Time))})
}
