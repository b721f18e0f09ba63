package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// A backup that exceeds one Secret continues in the Secrets NAME-01, NAME-02 and so on.
const (
	partSize = 1_000_000
	maxParts = 63 // after the first Secret; the chart's permissions list as many
	// partsAnnotation lists the Secrets that continue a backup, separated by spaces.
	partsAnnotation = "chancery.dev/parts"
	// maxBackupSecrets bounds what the backups of a large state take in etcd.
	maxBackupSecrets = 128
)

func partName(name string, n int) string { return fmt.Sprintf("%s-%02d", name, n) }

// backupSecrets returns the Secrets of a dated backup. The first is created first, so that pruning finds all parts.
func backupSecrets(name string, packed []byte) (all []*corev1.Secret) {
	var parts []string
	for data := range slices.Chunk(packed, partSize) {
		if len(all) == 0 {
			all = append(all, backupSecret(name, "dated", data))
			continue
		}
		part := backupSecret(partName(name, len(all)), "part", data)
		all = append(all, part)
		parts = append(parts, part.Name)
	}
	setParts(all[0], parts)
	return all
}

// partsOf returns the names of the Secrets that continue the backup in s.
func partsOf(s *corev1.Secret) []string { return strings.Fields(s.Annotations[partsAnnotation]) }

func setParts(s *corev1.Secret, parts []string) {
	delete(s.Annotations, partsAnnotation)
	if len(parts) > 0 {
		metav1.SetMetaDataAnnotation(&s.ObjectMeta, partsAnnotation, strings.Join(parts, " "))
	}
}

// readBackup joins the parts of a backup. If one is missing, the result does not open.
func (k *cluster) readBackup(ctx context.Context, namespace string, first *corev1.Secret) ([]byte, error) {
	packed := slices.Clone(first.Data[backupField])
	parts := partsOf(first)
	for _, name := range parts[:min(len(parts), maxParts)] {
		part := new(corev1.Secret)
		if _, err := k.get(ctx, "secrets", namespace, name, part); err != nil {
			return nil, err
		}
		packed = append(packed, part.Data[backupField]...)
	}
	return packed, nil
}

// openRestore opens the backup to restore. data is the content of the Secret c.RestoreFrom. If that ends too early, the
// backup continues in the Secrets with the suffixes -01, -02 and so on.
func (k *cluster) openRestore(
	ctx context.Context, c Config, data []byte, sealer *keys.Sealer,
) (*document.Export, *document.Document, error) {
	export, doc, truncated := backup.OpenExport(data, sealer)
	if !errors.Is(truncated, io.ErrUnexpectedEOF) {
		return export, doc, truncated
	}
	for n := 1; n <= maxParts; n++ {
		part := new(corev1.Secret)
		found, err := k.get(ctx, "secrets", c.Namespace, partName(c.RestoreFrom, n), part)
		if err != nil {
			return nil, nil, fmt.Errorf("%w; %w", truncated, err)
		}
		if !found || len(part.Data) != 1 {
			break
		}
		for _, more := range part.Data {
			data = append(data, more...)
		}
	}
	return backup.OpenExport(data, sealer)
}
