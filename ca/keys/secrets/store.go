// Package secrets stores keys in Kubernetes Secrets: one immutable Secret per key, named by the key ID and sealed with
// the server's sealing key.
//
// Recovering a key takes both the Secret and the sealing key on the server's disk. Write access to the Secrets allows
// deleting keys, but not substituting them.
//
// The store never modifies a Secret, and rejects one with another type, name, data or sealing key. It needs only
// create, get and delete on Secrets in its namespace.
package secrets

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/trust"
)

const (
	refPrefix  = "secret:"
	namePrefix = "chancery-key-"
	// secretType names the layout of the data, so that a later one can tell them apart.
	secretType = "chancery/sealed-key-v1"
	dataKey    = "sealed"
	maxSealed  = 16 << 10
	// callTimeout limits each request to the API server.
	callTimeout = 10 * time.Second
)

// Config says which Secrets are keys.
type Config struct {
	Namespace  string
	Kubeconfig string       // file; empty means the pod's service account
	Sealer     *keys.Sealer // of the server's state
}

// Store is a keys.Store in Secrets. A key is fetched when first opened and stays in memory, so an API server outage or
// a deleted Secret does not affect a running server.
type Store struct {
	config Config
	core   rest.Interface
	client interface{ CloseIdleConnections() }
	closed atomic.Bool

	mu     sync.Mutex // guards opened; never held over a request
	opened map[string]crypto.Signer
}

var namespaceForm = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)

// CheckNamespace validates a namespace name.
func CheckNamespace(name string) error {
	if !namespaceForm.MatchString(name) {
		return fmt.Errorf("%.80q is not a valid namespace name; use an existing namespace, such as chancery-keys", name)
	}
	return nil
}

// Open creates a client without contacting the API server.
func Open(c Config) (*Store, error) {
	if err := CheckNamespace(c.Namespace); err != nil {
		return nil, err
	}
	cfg, client, err := kube.Client(c.Kubeconfig)
	if err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Secret{})
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	core, err := kube.Group(cfg, client, scheme, corev1.SchemeGroupVersion)
	if err != nil {
		return nil, fmt.Errorf("creating a client from kubeconfig %q: %w", c.Kubeconfig, err)
	}
	return &Store{config: c, core: core, client: client, opened: map[string]crypto.Signer{}}, nil
}

// Generate implements keys.Store. It reads the Secret back, because an admission webhook may have changed it, and a
// request whose response was lost may have succeeded.
func (s *Store) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	if err := s.usable(); err != nil {
		return "", err
	}
	key, err := ca.GenerateKey(kt)
	if err != nil {
		return "", fmt.Errorf("generating key: %w", err)
	}
	id, err := keys.IDOf(key.Public())
	if err != nil {
		return "", err
	}
	secret, err := s.encode(id, key)
	if err != nil {
		return "", fmt.Errorf("sealing key %s: %w", id, err)
	}
	if err := s.create(ctx, secret); err != nil && !apierrors.IsAlreadyExists(err) {
		return "", s.wrong("creating", id, err)
	}
	stored, err := s.read(ctx, id)
	if err != nil {
		return "", fmt.Errorf("reading back the new key: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened[id] = stored
	return refPrefix + id, nil
}

// Open returns a signer for a key. It fetches the key's Secret only on the first call.
func (s *Store) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	id, err := keyID(ref)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	key, ok := s.opened[id]
	s.mu.Unlock()
	if !ok {
		if key, err = s.read(ctx, id); err != nil {
			return nil, err
		}
		s.mu.Lock()
		s.opened[id] = key
		s.mu.Unlock()
	}
	return keys.Hide(key, s.usable), nil
}

// Delete deletes a key's Secret. A missing Secret is no error.
func (s *Store) Delete(ctx context.Context, ref string) error {
	if err := s.usable(); err != nil {
		return err
	}
	id, err := keyID(ref)
	if err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.opened, id)
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = s.core.Delete().Namespace(s.config.Namespace).Resource("secrets").Name(namePrefix + id).Do(ctx).Error()
	if err != nil && !apierrors.IsNotFound(err) {
		return s.wrong("deleting", id, err)
	}
	return nil
}

func (s *Store) create(ctx context.Context, secret *corev1.Secret) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return s.core.Post().Namespace(s.config.Namespace).Resource("secrets").Body(secret).Do(ctx).Error()
}

func (s *Store) read(ctx context.Context, id string) (crypto.Signer, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	secret := &corev1.Secret{}
	err := s.core.Get().Namespace(s.config.Namespace).Resource("secrets").Name(namePrefix + id).Do(ctx).Into(secret)
	if apierrors.IsNotFound(err) {
		return nil, s.wrong("opening", id, fmt.Errorf("%w: %w", keys.ErrNotFound, err))
	} else if err != nil {
		return nil, s.wrong("opening", id, err)
	}
	key, err := s.decode(id, secret)
	if err != nil {
		return nil, s.wrong("opening", id, err)
	}
	return key, nil
}

// wrong adds the key and its Secret to an error, and the required permissions if access was denied.
func (s *Store) wrong(what, id string, err error) error {
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w; the service account needs permission to create, get and delete secrets in namespace %s",
			err, s.config.Namespace)
	}
	return fmt.Errorf("%s key %s in Secret %s/%s%s: %w", what, id, s.config.Namespace, namePrefix, id, err)
}

// encode returns the Secret of a key.
func (s *Store) encode(id string, key crypto.Signer) (*corev1.Secret, error) {
	pem, err := trust.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	immutable := true
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{
			Name: namePrefix + id, Namespace: s.config.Namespace,
			Labels: map[string]string{"app.kubernetes.io/managed-by": "chancery", "app.kubernetes.io/component": "authority-key"},
		},
		Type: secretType, Immutable: &immutable, Data: map[string][]byte{dataKey: s.config.Sealer.Seal(pem, sealContext(id))},
	}, nil
}

// decode validates and opens a Secret written by encode. Labels and annotations are ignored.
func (s *Store) decode(id string, secret *corev1.Secret) (crypto.Signer, error) {
	sealed := secret.Data[dataKey]
	switch {
	case secret.Name != namePrefix+id || secret.Namespace != s.config.Namespace:
		return nil, fmt.Errorf("the API server returned a different object: %.80q in namespace %.80q",
			secret.Name, secret.Namespace)
	case secret.Type != secretType:
		return nil, fmt.Errorf("the Secret has type %.80q; expected %s", secret.Type, secretType)
	case secret.Immutable == nil || !*secret.Immutable:
		return nil, errors.New("the Secret is not immutable, which a key Secret must be")
	case len(secret.Data) != 1 || len(sealed) == 0:
		return nil, fmt.Errorf("the Secret's data has %s; expected only %s",
			text.Count(len(secret.Data), "field"), dataKey)
	case len(sealed) > maxSealed:
		return nil, fmt.Errorf("%s is too large: %d bytes (limit %d)", dataKey, len(sealed), maxSealed)
	}
	pem, err := s.config.Sealer.Open(sealed, sealContext(id))
	if err != nil {
		return nil, err
	}
	key, err := trust.ParseKey(pem)
	if err != nil {
		return nil, err
	}
	if have, err := keys.IDOf(key.Public()); err != nil || have != id {
		return nil, fmt.Errorf("the Secret contains a different key, %s", have)
	}
	return key, nil
}

// sealContext is the associated data that binds a sealed key to its ID. It must never change.
func sealContext(id string) string { return "key " + id + " in a Secret" }

// keyID returns the identifier in a reference, which is 160 bits in hex.
func keyID(ref string) (string, error) {
	id, ok := strings.CutPrefix(ref, refPrefix)
	if !ok || len(id) != 40 || strings.Trim(id, "0123456789abcdef") != "" {
		return "", fmt.Errorf("opening key %.100q: %w: expected a reference of the form %sHEX",
			ref, keys.ErrNotFound, refPrefix)
	}
	return id, nil
}

// Close disables all of the store's signers.
func (s *Store) Close() error {
	s.closed.Store(true)
	s.client.CloseIdleConnections()
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.opened)
	return nil
}

func (s *Store) usable() error {
	if s.closed.Load() {
		return keys.ErrClosed
	}
	return nil
}
