package kubestore

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/ca/store"
)

// Each shard is a Secret, and its stamp is the resourceVersion. The Secret is created on first use by server-side
// apply, because RBAC can restrict that to names, unlike a POST.
const (
	shardType = "chancery/rows-v1"
	rowsField = "rows.gz" // gzip of keys and values, each preceded by its length as a varint
)

var _ store.Rows = (*Store)(nil)

func shardName(name string, shard int) string { return name + "-rows-" + strconv.Itoa(shard) }

// DocumentLimit returns how many bytes of entries the document may hold. It is lower than in other stores, because the
// document must fit in 1 MiB after compression.
func (s *Store) DocumentLimit() int { return 768 << 10 }

// onShard runs a call on the Secret of a shard, as do does. If the call is forbidden, the error names the permissions
// that shards need.
func (s *Store) onShard(ctx context.Context, doing string, shard int, call func(context.Context, object) error) error {
	o := object{s.core, "Secret", "secrets", shardName(s.name, shard)}
	return s.do(ctx, doing, o, func(ctx context.Context) error {
		err := call(ctx, o)
		if apierrors.IsForbidden(err) {
			return fmt.Errorf("%w; the service account needs permission to get, create and patch secrets %s to %s, as "+
				"in deploy/kubernetes/rows/rbac.yaml", err, shardName(s.name, 0), shardName(s.name, store.MaxShards-1))
		}
		return err
	})
}

// request aims a request at one of the store's objects.
func (s *Store) request(r *rest.Request, o object) *rest.Request {
	return r.MaxRetries(retries).Namespace(s.namespace).Resource(o.resource).Name(o.name)
}

// stampOf sends a request, and returns the resourceVersion of the object in the response without transferring its data.
func stampOf(ctx context.Context, r *rest.Request) (string, error) {
	result := r.SetHeader("Accept", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json").
		Do(ctx)
	if err := result.Error(); err != nil {
		return "", err
	}
	body, _ := result.Raw()
	var object struct{ Metadata version }
	if err := json.Unmarshal(body, &object); err != nil {
		return "", fmt.Errorf("decoding the response: %w", err)
	}
	return object.Metadata.ResourceVersion, nil
}

// apply returns a request that creates a shard's Secret. It leaves the data of an existing one unchanged.
func (s *Store) apply(o object) *rest.Request {
	body, _ := json.Marshal(corev1.Secret{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"}, ObjectMeta: s.meta(o.name), Type: shardType,
	})
	return s.request(o.group.Patch(types.ApplyPatchType), o).Param("fieldManager", "chancery-rows").
		Param("force", "true").Body(body)
}

// PrepareRows checks that this process may read and write shards. It reads the first one, and creates it in a dry run.
func (s *Store) PrepareRows(ctx context.Context) error {
	if _, err := s.ShardStamp(ctx, 0); err != nil {
		return err
	}
	return s.onShard(ctx, "preparing", 0, func(ctx context.Context, o object) error {
		_, err := stampOf(ctx, s.apply(o).Param("dryRun", metav1.DryRunAll))
		return err
	})
}

// ShardStamp implements store.Rows.
func (s *Store) ShardStamp(ctx context.Context, shard int) (stamp string, err error) {
	err = s.onShard(ctx, "reading", shard, func(ctx context.Context, o object) (err error) {
		if stamp, err = stampOf(ctx, s.request(o.group.Get(), o)); apierrors.IsNotFound(err) {
			return nil
		}
		return err
	})
	return stamp, err
}

// LoadShard implements store.Rows.
func (s *Store) LoadShard(ctx context.Context, shard int) (rows []store.Row, err error) {
	err = s.onShard(ctx, "reading", shard, func(ctx context.Context, o object) error {
		secret := new(corev1.Secret)
		err := s.request(o.group.Get(), o).Do(ctx).Into(secret)
		if apierrors.IsNotFound(err) {
			return nil
		}
		if err == nil {
			err = checkSecret(secret, shardType)
		}
		if err == nil && len(secret.Data[rowsField]) > 0 {
			rows, err = unpackRows(secret.Data[rowsField])
		}
		return err
	})
	return rows, err
}

// WriteShard implements store.Rows.
func (s *Store) WriteShard(ctx context.Context, w store.ShardWrite) (stamp string, err error) {
	err = s.onShard(ctx, "writing", w.Shard, func(ctx context.Context, o object) (err error) {
		if err := w.Check(); err != nil {
			return err
		}
		if w.Stamp == "" {
			w.Stamp, err = s.createShard(ctx, o)
			if err != nil {
				return err
			}
		}
		// Without the random field, a write of equal rows would keep the resourceVersion.
		body, err := json.Marshal(map[string]any{
			"metadata": version{w.Stamp},
			"data":     map[string][]byte{rowsField: packRows(w.Rows), changeField: []byte(rand.Text())},
		})
		if err != nil {
			return err
		}
		stamp, err = stampOf(ctx, s.request(o.group.Patch(types.MergePatchType), o).Body(body))
		if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
			return store.ErrConflict
		}
		return err
	})
	return stamp, err
}

// createShard creates a shard's Secret and returns its stamp, or ErrConflict if it has been written meanwhile.
func (s *Store) createShard(ctx context.Context, o object) (string, error) {
	secret := new(corev1.Secret)
	if err := s.apply(o).Do(ctx).Into(secret); apierrors.IsAlreadyExists(err) || apierrors.IsConflict(err) {
		return "", store.ErrConflict
	} else if err != nil {
		return "", err
	}
	if len(secret.Data) > 0 {
		return "", store.ErrConflict
	}
	return secret.ResourceVersion, nil
}

func packRows(rows []store.Row) []byte {
	var plain []byte
	for _, r := range rows {
		plain = append(binary.AppendUvarint(plain, uint64(len(r.Key))), r.Key...)
		plain = append(binary.AppendUvarint(plain, uint64(len(r.Value))), r.Value...)
	}
	var out bytes.Buffer
	z, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // neither the level nor the buffer can fail
	z.Write(plain)
	z.Close()
	return out.Bytes()
}

// unpackRows decodes what packRows wrote. Its input is untrusted.
func unpackRows(packed []byte) (rows []store.Row, err error) {
	plain, err := gunzip(packed)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", rowsField, err)
	}
	for size := 0; len(plain) > 0; {
		var fields [2][]byte
		for i := range fields {
			length, n := binary.Uvarint(plain)
			if n <= 0 || length > uint64(len(plain)-n) {
				return nil, errors.New(rowsField + " is truncated")
			}
			fields[i] = plain[n : n+int(length)]
			plain = plain[n+int(length):]
		}
		r := store.Row{Key: string(fields[0]), Value: bytes.Clone(fields[1])}
		if size += r.Size(); size > store.MaxShard {
			return nil, store.ErrShardTooLarge
		}
		rows = append(rows, r)
	}
	return rows, nil
}
