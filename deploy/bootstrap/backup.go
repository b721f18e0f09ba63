package bootstrap

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/kube/names"
)

// A backup is a Secret with one compressed export, or with its first part. The names of dated backups sort by time.
const (
	backupField = "backup.json.gz"
	backupLabel = "chancery.dev/backup" // "dated", "latest" or "part"
)

// Backup stores an export of the state in c.BackupNamespace and reads it back. Only then does it replace the latest
// backup, and delete all but the newest keep of the dated ones.
func Backup(ctx context.Context, c Config, sealer *keys.Sealer, keep int, now time.Time, out io.Writer) error {
	if keep < 1 {
		return fmt.Errorf("the number of backups to keep is %d; it must be at least 1", keep)
	}
	k, err := connect(c.State)
	if err != nil {
		return err
	}
	latest := new(corev1.Secret) // read before the state, which is then at least as new
	hasLatest, err := k.get(ctx, "secrets", c.BackupNamespace, names.LatestBackup, latest)
	if err != nil {
		return err
	}
	packed, err := exportState(ctx, c, sealer, now)
	if err != nil {
		return err
	}
	doc, err := k.checkExport(ctx, c, packed, latest, sealer, now)
	if err != nil {
		return err
	}

	name := names.BackupPrefix + now.UTC().Format("20060102-150405")
	secrets := backupSecrets(name, packed)
	stored, readBack, err := k.storeAndReadBack(ctx, c.BackupNamespace, secrets)
	if err != nil {
		return err
	}
	export, written, err := backup.OpenExport(readBack, sealer)
	if err != nil {
		return fmt.Errorf("verifying Secret %s/%s: %w", c.BackupNamespace, name, err)
	}
	if backup.Compare(written, doc) != backup.Same { // create leaves an existing Secret as it is
		return fmt.Errorf("another backup is already in Secret %s/%s; check the clock, and run the backup again",
			c.BackupNamespace, name)
	}
	if err := k.replaceLatest(ctx, c.BackupNamespace, latest, hasLatest, stored); err != nil {
		return fmt.Errorf("writing Secret %s/%s: %w", c.BackupNamespace, names.LatestBackup, err)
	}

	fmt.Fprintf(out, "Backed up version %d to Secret %s/%s, and verified it.\n",
		export.Version, c.BackupNamespace, name)
	for _, ref := range export.KeyRefs {
		fmt.Fprintf(out, "Not included, and needed to restore: key %q\n", ref)
	}
	if most := max(2, maxBackupSecrets/len(secrets)); len(secrets) > 1 && keep > most {
		keep = most
		fmt.Fprintf(out, "A backup takes %d Secrets, so only the newest %d are kept.\n", len(secrets), keep)
	}
	return k.prune(ctx, c.BackupNamespace, name, keep)
}

// checkExport returns the document of an export, if that can be restored, is of c.Domain, and may replace latest.
func (k *cluster) checkExport(
	ctx context.Context, c Config, packed []byte, latest *corev1.Secret, sealer *keys.Sealer, now time.Time,
) (*document.Document, error) {
	_, doc, err := backup.OpenExport(packed, sealer)
	if err != nil {
		return nil, fmt.Errorf("the backup would not be restorable: %w", err)
	}
	if err := checkDomain(doc, c.Domain, "the existing CA"); err != nil {
		return nil, err
	}
	previous, err := k.readBackup(ctx, c.BackupNamespace, latest)
	if err != nil {
		return nil, err
	}
	return doc, checkLatest(c, doc, previous, sealer, now)
}

// storeAndReadBack creates the Secrets of a dated backup. It returns the first one and the whole export, as stored.
func (k *cluster) storeAndReadBack(
	ctx context.Context, namespace string, secrets []*corev1.Secret,
) (first *corev1.Secret, packed []byte, err error) {
	for _, s := range secrets {
		if err := k.create(ctx, "secrets", namespace, s); err != nil {
			return nil, nil, err
		}
	}
	first = new(corev1.Secret)
	if _, err := k.get(ctx, "secrets", namespace, secrets[0].Name, first); err != nil {
		return nil, nil, err
	}
	packed, err = k.readBackup(ctx, namespace, first)
	return first, packed, err
}

// replaceLatest makes the latest backup a copy of a dated backup's first Secret. The two share any further parts.
func (k *cluster) replaceLatest(
	ctx context.Context, namespace string, latest *corev1.Secret, exists bool, dated *corev1.Secret,
) error {
	next := backupSecret(names.LatestBackup, "latest", dated.Data[backupField])
	if !exists {
		setParts(next, partsOf(dated))
		return k.create(ctx, "secrets", namespace, next)
	}
	latest.Data = next.Data
	setParts(latest, partsOf(dated))
	return k.core.Put().Namespace(namespace).Resource("secrets").Name(names.LatestBackup).Body(latest).Do(ctx).Error()
}

// checkLatest returns an error unless an export of the state may replace the latest backup. A latest backup that is
// missing or damaged may always be replaced.
func checkLatest(c Config, state *document.Document, latest []byte, sealer *keys.Sealer, now time.Time) error {
	_, last, err := backup.OpenExport(latest, sealer)
	// Read the backup unverified: if the CA was replaced, so was the sealing key, and that case must be caught.
	if err != nil {
		last, err = backup.UnverifiedDocument(latest)
	}
	if err != nil {
		return nil
	}
	if why := backup.Lacks(state, last, now); why != "" {
		return fmt.Errorf("the state (version %d) was rolled back or replaced since the latest backup (version %d): "+
			"%s; restore that backup (docs/operate/recovery.md), or delete Secret %s/%s to accept this state",
			state.Version, last.Version, why, c.BackupNamespace, names.LatestBackup)
	}
	return nil
}

// exportState returns a compressed export of the stored document.
func exportState(ctx context.Context, c Config, sealer *keys.Sealer, now time.Time) ([]byte, error) {
	st, err := kubestore.Open(ctx, c.State, nil)
	if err != nil {
		return nil, err
	}
	defer st.Close()
	stored, err := rows.Load(ctx, st, sealer)
	if err != nil {
		return nil, fmt.Errorf("cannot open the existing CA: %w", err)
	}
	export, err := stored.Export(sealer, "chancery-backup", now)
	if err != nil {
		return nil, err
	}
	return backup.Compress(export)
}

// backupSecret returns a Secret with a backup, or a part of one. kind is the value of backupLabel.
func backupSecret(name, kind string, packed []byte) *corev1.Secret {
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{backupLabel: kind}},
		Data:       map[string][]byte{backupField: packed},
		Immutable:  new(kind != "latest"),
	}
}

// prune deletes the oldest dated backups. It always keeps the one just written, even if the clock went back.
func (k *cluster) prune(ctx context.Context, namespace, written string, keep int) error {
	list := new(corev1.SecretList)
	if err := k.core.Get().Namespace(namespace).Resource("secrets").Param("labelSelector", backupLabel+"=dated").
		Do(ctx).Into(list); err != nil {
		return fmt.Errorf("listing the backups in namespace %s: %w", namespace, err)
	}
	others := slices.DeleteFunc(list.Items, func(s corev1.Secret) bool { return s.Name == written })
	slices.SortFunc(others, func(a, b corev1.Secret) int { return strings.Compare(b.Name, a.Name) })
	for _, s := range others[min(keep-1, len(others)):] {
		for _, name := range append(partsOf(&s), s.Name) {
			err := k.core.Delete().Namespace(namespace).Resource("secrets").Name(name).Do(ctx).Error()
			if err != nil && !apierrors.IsNotFound(err) {
				return fmt.Errorf("deleting backup %s/%s: %w", namespace, name, err)
			}
		}
	}
	return nil
}
