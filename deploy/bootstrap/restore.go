package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/server"
)

const (
	// usedAt is the annotation of a Secret that was restored. Each is restored once, so that a value left in the release
	// cannot bring back an old state.
	usedAt = "chancery.dev/restored-at"
	// usedData is the annotation with the hash of the data that was restored.
	usedData = "chancery.dev/restored-sha256"
	// restoreReport is the annotation that holds the output of the restore, because Helm deletes a hook that has
	// succeeded.
	restoreReport = "chancery.dev/restore-report"
	maxReport     = 128 << 10
	// restoreActor is recorded in the document and in the audit logs.
	restoreActor = "Helm value restoreFrom"
)

// restore is Prepare for a release with Config.RestoreFrom. sealer is nil if the sealing key is missing.
func (k *cluster) restore(ctx context.Context, c Config, sealer *keys.Sealer, out io.Writer) error {
	if sealer == nil {
		return fmt.Errorf("restoreFrom needs the sealing key of the backup; create Secret %s/%s from it "+
			"(docs/operate/recovery.md)", c.Namespace, names.KeySecret)
	}
	source := new(corev1.Secret)
	state := new(corev1.Secret)
	name := fmt.Sprintf("Secret %s/%s", c.Namespace, c.RestoreFrom)
	found, err := k.get(ctx, "secrets", c.Namespace, c.RestoreFrom, source)
	if err != nil {
		return err
	}
	if _, err := k.get(ctx, "secrets", k.config.Namespace, k.config.Name, state); err != nil {
		return err
	}
	hasCA := len(state.Data) > 0
	used := restoredAt(source)
	switch {
	case hasCA && !found && state.Annotations[names.RestoredFrom] == c.RestoreFrom: // restored, and deleted since
		return verify(ctx, c, sealer, out)
	case hasCA && used != "": // restored by an earlier Helm command
		if err := k.checkRestored(ctx, c, source, sealer); err != nil {
			return err
		}
		return verify(ctx, c, sealer, out)
	case !found:
		return fmt.Errorf(
			"restoreFrom names %s, which does not exist; create it from a backup (docs/operate/recovery.md)", name)
	case used != "":
		return fmt.Errorf("namespace %s holds no CA, and %s was already restored at %.30s; delete that Secret and "+
			"create it from your newest backup (docs/operate/recovery.md)", k.config.Namespace, name, used)
	case len(source.Data) != 1:
		return fmt.Errorf("%s has %d keys; it must have one, with the backup", name, len(source.Data))
	}
	r := restoration{config: c, sealer: sealer, choice: source.Annotations[existingState]}
	if r.choice != "" && r.choice != keepState && r.choice != replaceState {
		return fmt.Errorf("annotation %s of %s is %.40q; it must be %s or %s",
			existingState, name, r.choice, keepState, replaceState)
	}
	r.export, r.backup, err = k.openRestore(ctx, c, dataOf(source), sealer)
	if err != nil {
		return fmt.Errorf("cannot restore the backup in %s with the sealing key in Secret %s/%s: %w",
			name, c.Namespace, names.KeySecret, err)
	}
	if err := checkDomain(r.backup, c.Domain, "the backup"); err != nil {
		return err
	}
	r.latest, r.latestErr = k.openLatest(ctx, c, sealer)
	report, err := k.writeRestored(ctx, r)
	if err != nil {
		return err
	}
	fmt.Fprint(out, report)
	// If these fail, the next attempt finds a state that descends from the backup.
	if err := k.annotate(ctx, k.config.Namespace, k.config.Name,
		map[string]any{names.Marker: nil, names.RestoredFrom: c.RestoreFrom}); err != nil {
		return err
	}
	return k.annotate(ctx, c.Namespace, c.RestoreFrom, map[string]any{
		usedAt: text.Time(time.Now()), usedData: document.Hash(dataOf(source)), existingState: nil,
		restoreReport: text.Shorten(report, maxReport),
	})
}

// writeRestored creates the state's objects if they are missing, and stores the result of a restore.
func (k *cluster) writeRestored(ctx context.Context, r restoration) (report string, err error) {
	if err := k.createNamespace(ctx); err != nil {
		return "", err
	}
	st, err := kubestore.Create(ctx, k.config, nil)
	if err != nil {
		return "", err
	}
	defer st.Close()
	for range 10 { // servers may be running
		if report, err = r.write(ctx, st); !errors.Is(err, store.ErrConflict) {
			break
		}
	}
	return report, err
}

// dataOf returns the backup in a Secret, or its first part.
func dataOf(source *corev1.Secret) []byte {
	if len(source.Data) != 1 {
		return nil
	}
	return slices.Collect(maps.Values(source.Data))[0]
}

// restoredAt returns when the backup that a Secret now holds was restored, or "". `kubectl apply` can put another
// backup into a Secret and leave its annotations.
func restoredAt(source *corev1.Secret) string {
	data := dataOf(source)
	if hash := source.Annotations[usedData]; hash != "" && data != nil && hash != document.Hash(data) {
		return ""
	}
	return source.Annotations[usedAt]
}

// checkRestored checks a Secret that is marked as restored without the hash of its data. Such a mark does not prove
// that this backup was used.
func (k *cluster) checkRestored(ctx context.Context, c Config, source *corev1.Secret, sealer *keys.Sealer) error {
	if source.Annotations[usedData] != "" {
		return nil
	}
	_, exported, err := k.openRestore(ctx, c, dataOf(source), sealer)
	if err != nil {
		return nil // the sealing key may have been rotated since
	}
	state, err := openState(ctx, c, sealer)
	if err != nil {
		return err
	}
	if r := backup.Compare(exported, state); r.Precedes() || (r == backup.Unknown && exported.Version < state.Version) {
		return nil
	}
	return fmt.Errorf("the state does not descend from the backup in Secret %s/%s, although that is marked as "+
		"restored; to restore it, delete the Secret and create it again (docs/operate/recovery.md), and otherwise "+
		"only delete it", c.Namespace, c.RestoreFrom)
}

// openLatest returns the cluster's latest backup, or nil if there is none.
func (k *cluster) openLatest(ctx context.Context, c Config, sealer *keys.Sealer) (*document.Document, error) {
	latest := new(corev1.Secret)
	if found, err := k.get(ctx, "secrets", c.BackupNamespace, names.LatestBackup, latest); !found {
		return nil, err
	}
	packed, err := k.readBackup(ctx, c.BackupNamespace, latest)
	if err != nil {
		return nil, err
	}
	_, doc, err := backup.OpenExport(packed, sealer)
	return doc, err
}

// auditRestore records a restore in the audit log of a server that has not run since. Prepare has no audit log.
func auditRestore(ctx context.Context, s *server.Settings) error {
	st, err := s.Storage.OpenState(ctx)
	if err != nil {
		return err
	}
	defer st.Store.Close()
	by := st.Document.Imported
	if by == nil || (by.Actor != restoreActor && by.Actor != recoverActor) {
		return nil
	}
	// The upper 32 bits of a version are its epoch, which a restore raises. A server whose high-water mark is in this
	// epoch has run since the restore.
	if m, err := replica.ReadHighWaterMark(s.Storage.Store().MarkFile(), s.Storage.Domain(), st.Sealer); err == nil &&
		m.Version>>32 >= st.Document.Version>>32 {
		return nil
	}
	log, err := s.Storage.OpenAuditLog()
	if err != nil {
		return err
	}
	defer log.Close()
	detail := fmt.Sprintf("state import of version %d, exported at %s, on %s, in state format %d",
		by.Version, text.Time(by.Exported), text.Time(by.Time), st.Document.Format)
	if by.Actor == recoverActor {
		detail = fmt.Sprintf("state recover of version %d, on %s", by.Version, text.Time(by.Time))
	}
	return log.Append(audit.Record{Event: audit.Admin, Actor: by.Actor, Detail: detail})
}
