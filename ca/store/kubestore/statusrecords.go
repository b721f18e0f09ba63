package kubestore

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/ca/store"
)

// recordsPatch sets a status record, or deletes it if the value is nil (null in RFC 7396).
type recordsPatch struct {
	Metadata *version           `json:"metadata,omitempty"`
	Data     map[string]*[]byte `json:"data"`
}

// PutStatusRecord implements store.StatusRecords. Updating a record patches only its own field and cannot conflict. A
// replica's first record uses compare-and-swap, to enforce the limit on their number.
func (s *Store) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	doing := fmt.Sprintf("writing the status record of replica %.300q to", replica)
	return s.do(ctx, doing, s.recordsSecret(), func(ctx context.Context) error {
		if err := checkRecord(replica, data); err != nil {
			return err
		}
		return retryConflicts(ctx, func() error { return s.putRecord(ctx, replica, data) })
	})
}

// StatusRecordLimit returns the size limit of one status record, which is lower than in other stores.
func (s *Store) StatusRecordLimit() int { return MaxStatusRecord }

func checkRecord(replica string, data []byte) error {
	if err := store.CheckStatusRecord(replica, data); err != nil {
		return err
	}
	if len(data) > MaxStatusRecord {
		return fmt.Errorf("status record is too large: %d bytes (limit %d in Kubernetes)", len(data), MaxStatusRecord)
	}
	return nil
}

func (s *Store) putRecord(ctx context.Context, replica string, data []byte) error {
	all, resource, err := s.records(ctx)
	if err != nil {
		return err
	}
	data = store.Blob(data) // null would drop it
	patch := recordsPatch{Data: map[string]*[]byte{replica: &data}}
	if _, has := all[replica]; !has {
		if len(all) >= store.MaxStatusRecords {
			return store.ErrTooManyStatusRecords
		}
		patch.Metadata = &version{resource}
	}
	if err := fits(all, replica, data); err != nil {
		return err
	}
	return s.patch(ctx, s.recordsSecret(), patch)
}

// fits checks the Secret's size limit, because the API server's own error names no remedy.
func fits(all map[string][]byte, replica string, data []byte) error {
	others := 0
	for name, note := range all {
		if name != replica {
			others += len(note)
		}
	}
	if others+len(data) > corev1.MaxSecretSize {
		return fmt.Errorf(
			"status record (%d bytes) and those of other replicas (%d bytes) exceed the Secret's limit of %d; "+
				"remove replicas that no longer exist with `chancery replica forget NAME`, or store the state in "+
				"PostgreSQL",
			len(data), others, corev1.MaxSecretSize)
	}
	return nil
}

// StatusRecords implements store.StatusRecords.
func (s *Store) StatusRecords(ctx context.Context) (all map[string][]byte, err error) {
	err = s.do(ctx, "reading replica status records from", s.recordsSecret(), func(ctx context.Context) (err error) {
		all, _, err = s.records(ctx)
		return err
	})
	return all, err
}

// DeleteStatusRecord implements store.StatusRecords.
func (s *Store) DeleteStatusRecord(ctx context.Context, replica string) error {
	doing := fmt.Sprintf("deleting the status record of replica %.300q from", replica)
	return s.do(ctx, doing, s.recordsSecret(), func(ctx context.Context) error {
		if err := store.CheckStatusRecord(replica, nil); err != nil {
			return err
		}
		return s.patch(ctx, s.recordsSecret(), recordsPatch{Data: map[string]*[]byte{replica: nil}})
	})
}

// records returns the status records by replica, and the resourceVersion of their Secret. Its contents are untrusted.
func (s *Store) records(ctx context.Context) (all map[string][]byte, resource string, err error) {
	secret := &corev1.Secret{}
	if err := s.get(ctx, s.recordsSecret(), secret); err != nil {
		return nil, "", err
	}
	all, err = readRecords(secret)
	return all, secret.ResourceVersion, err
}

func readRecords(secret *corev1.Secret) (map[string][]byte, error) {
	if err := checkSecret(secret, recordsType); err != nil {
		return nil, err
	}
	all := make(map[string][]byte, min(len(secret.Data), store.MaxStatusRecords))
	for name, note := range secret.Data {
		if err := store.CheckStoredStatusRecord(name, int64(len(note)), len(all)); err != nil {
			return nil, err
		}
		if err := store.CheckStatusRecord(name, note); err != nil {
			return nil, fmt.Errorf("field %.300q is not a valid replica status record: %w", name, err)
		}
		all[name] = note
	}
	return all, nil
}
