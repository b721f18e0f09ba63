package kubestore

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/text"
)

// Fields of the document's Secret.
const (
	versionField  = "version"     // decimal
	documentField = "document.gz" // gzip
	changeField   = "change"      // random; identifies the call of Create or Replace that wrote it
)

// errEmpty means that the Secret exists but holds no document yet.
var errEmpty = fmt.Errorf("%w in the Secret", store.ErrMissing)

// Load implements store.Document. The API server answers from etcd, not from its cache, as no resourceVersion is given.
func (s *Store) Load(ctx context.Context) (data []byte, version uint64, err error) {
	err = s.do(ctx, "loading document from", s.documentSecret(), func(ctx context.Context) error {
		d, err := s.document(ctx)
		data = d.data
		version = d.version
		return err
	})
	return data, version, err
}

// Create implements store.Document. The package-level Create has already created the Secret.
func (s *Store) Create(ctx context.Context, version uint64, data []byte) error {
	return s.do(ctx, "creating document in", s.documentSecret(), func(ctx context.Context) error {
		return s.swap(ctx, 0, version, data)
	})
}

// Replace implements store.Document.
func (s *Store) Replace(ctx context.Context, old, next uint64, data []byte) error {
	return s.do(ctx, "replacing document in", s.documentSecret(), func(ctx context.Context) error {
		if old == 0 {
			return errors.New("version 0 is invalid")
		}
		return s.swap(ctx, old, next, data)
	})
}

// swap stores data as version next if the stored version is old, which is 0 for an empty Secret. It reads the Secret,
// compares the version, and patches on condition that the resourceVersion is still the same.
func (s *Store) swap(ctx context.Context, old, next uint64, data []byte) error {
	if err := store.CheckDocument(old, next, data); err != nil {
		return err
	}
	packed, err := pack(next, data)
	if err != nil {
		return err
	}
	for n := 0; ; n++ {
		d, err := s.document(ctx)
		switch {
		case err != nil && !errors.Is(err, errEmpty):
			return err
		case d.version != old:
			return fmt.Errorf("stored version is %d: %w", d.version, store.ErrConflict)
		}
		result, err := s.patched(ctx, s.documentSecret(), struct {
			Metadata version           `json:"metadata"`
			Data     map[string][]byte `json:"data"`
		}{version{d.resource}, packed})
		if err == nil {
			if secret := new(corev1.Secret); result.Into(secret) == nil {
				s.packed.Store(int64(len(packed[documentField])))
				s.written.Store(&written{secret.ResourceVersion, next})
			}
			return nil
		}
		// The write may have succeeded although its response was lost or client-go resent it; it did if the Secret has
		// this call's change ID. A request still in flight cannot be detected.
		if d, loadErr := s.document(ctx); loadErr == nil && bytes.Equal(d.change, packed[changeField]) {
			return nil
		}
		// After a conflict, try again: the other write may have changed only labels, and not the version.
		if !apierrors.IsConflict(err) || !pause(ctx, n) {
			return err
		}
	}
}

// stored is what the Secret holds.
type stored struct {
	data     []byte
	version  uint64 // 0 if the Secret holds no document
	change   []byte // the ID of the write that stored it
	resource string // its resourceVersion
}

// document reads the Secret. The resourceVersion is also valid with errEmpty.
func (s *Store) document(ctx context.Context) (stored, error) {
	secret := &corev1.Secret{}
	err := s.get(ctx, s.documentSecret(), secret)
	if apierrors.IsNotFound(err) {
		return stored{}, fmt.Errorf("%w: %w", store.ErrMissing, err)
	} else if err != nil {
		return stored{}, err
	}
	s.packed.Store(int64(len(secret.Data[documentField])))
	return unpack(secret)
}

// PackedSize returns the compressed size of the document when it was last read or written, and its limit.
func (s *Store) PackedSize() (used, limit int64) { return s.packed.Load(), corev1.MaxSecretSize }

// pack returns the data of the document's Secret.
func pack(version uint64, data []byte) (map[string][]byte, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	_, err := z.Write(data)
	if err = errors.Join(err, z.Close()); err != nil {
		return nil, err
	}
	fields := map[string][]byte{
		versionField: strconv.AppendUint(nil, version, 10), documentField: out.Bytes(), changeField: []byte(rand.Text()),
	}
	n := 0
	for _, value := range fields {
		n += len(value)
	}
	if n > corev1.MaxSecretSize {
		return nil, fmt.Errorf(
			"document is too large: %d bytes (%d after gzip) exceeds the Kubernetes Secret limit of %d; remove "+
				"an unused federated bundle with `chancery trust forget DOMAIN`, or move the state to PostgreSQL",
			len(data), n, corev1.MaxSecretSize)
	}
	return fields, nil
}

// unpack decodes what pack wrote. The Secret's contents are untrusted.
func unpack(secret *corev1.Secret) (d stored, err error) {
	d.resource = secret.ResourceVersion
	if err := checkSecret(secret, documentType); err != nil {
		return d, err
	}
	if len(secret.Data) == 0 {
		return d, errEmpty
	}
	number := string(secret.Data[versionField])
	packed := secret.Data[documentField]
	change := secret.Data[changeField]
	version, err := strconv.ParseUint(number, 10, 63)
	switch {
	case len(secret.Data) != 3 || packed == nil || change == nil:
		return d, fmt.Errorf("the Secret's data has %s; expected three: %s, %s and %s",
			text.Count(len(secret.Data), "field"), versionField, documentField, changeField)
	case err != nil || version == 0 || version > store.MaxVersion || strconv.FormatUint(version, 10) != number:
		return d, fmt.Errorf("%s is %.40q; expected a number from 1 to %d",
			versionField, number, uint64(store.MaxVersion))
	case len(packed) > corev1.MaxSecretSize:
		return d, fmt.Errorf("%s is too large: %d bytes (limit %d)", documentField, len(packed), corev1.MaxSecretSize)
	}
	data, err := gunzip(packed)
	if err != nil {
		return d, fmt.Errorf("%s: %w", documentField, err)
	}
	return stored{data, version, change, d.resource}, nil
}

// gunzip decompresses up to a limit, because 1 MiB can expand to 1 GiB.
func gunzip(packed []byte) ([]byte, error) {
	in := bytes.NewReader(packed)
	z, err := gzip.NewReader(in)
	if err != nil {
		return nil, fmt.Errorf("decompressing: %w", err)
	}
	z.Multistream(false)
	data, err := io.ReadAll(io.LimitReader(z, store.MaxDocument+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("decompressing: %w", err)
	case len(data) > store.MaxDocument:
		return nil, fmt.Errorf("decompressed document exceeds the limit of %d bytes", store.MaxDocument)
	case in.Len() > 0:
		return nil, fmt.Errorf("%d bytes of trailing data after the document", in.Len())
	}
	return data, nil
}

// checkSecret checks that a Secret has the expected type and is mutable.
func checkSecret(secret *corev1.Secret, kind corev1.SecretType) error {
	switch {
	case secret.Type != kind:
		return fmt.Errorf("the Secret has type %.80q; expected %s", secret.Type, kind)
	case secret.Immutable != nil && *secret.Immutable:
		return errors.New(
			"the Secret is immutable and cannot be updated; delete it and recreate it with the same data and without " +
				"the immutable field")
	}
	return nil
}
