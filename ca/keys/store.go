package keys

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
)

// Store holds the private keys of authorities. A key is generated in its store and never leaves it: callers get a
// reference, which the authority document keeps, and signers. All methods are safe for concurrent use. After Close,
// every method and every signer returns ErrClosed.
type Store interface {
	// Generate makes a new key and returns its reference. The key is durable when it returns.
	Generate(context.Context, ca.KeyType) (ref string, err error)
	// Open returns a signer for a key, or ErrNotFound. The signer never exposes the private key.
	Open(ctx context.Context, ref string) (crypto.Signer, error)
	// Delete destroys a key. A missing key is not an error.
	Delete(ctx context.Context, ref string) error
}

// Errors that callers can test for.
var (
	ErrNotFound = errors.New("key not found in the store")
	ErrClosed   = errors.New("the key store is closed")
	// ErrThrottled means that the store works, but its quota is used up.
	ErrThrottled = errors.New("the key store's quota is used up")
)

// signer wraps an in-memory key so that it cannot be encoded or extracted. Closing its store disables it.
type signer struct {
	key  crypto.Signer
	open func() error // returns an error once the store is closed
}

// Hide returns a signer for an in-memory key that works while usable returns nil and never exposes the key. It is for
// stores in other packages.
func Hide(key crypto.Signer, usable func() error) crypto.Signer { return signer{key, usable} }

func (s signer) Public() crypto.PublicKey { return s.key.Public() }

func (s signer) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	if err := s.open(); err != nil {
		return nil, err
	}
	return s.key.Sign(random, digest, opts)
}

// InProcess tells package ca that Go's own code signs, so that verifying a sample of signatures is enough.
func (signer) InProcess() bool { return true }

// Format keeps the key out of whatever prints a signer.
func (s signer) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "signer of type %T", s.key.Public()) }

// IDOf returns the identifier of a public key in hex; certificates by package ca carry it as subject key identifier.
func IDOf(pub crypto.PublicKey) (string, error) {
	spki, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return "", fmt.Errorf("encoding public key: %w", err)
	}
	id, err := tbs.KeyID(spki)
	return hex.EncodeToString(id), err
}

// check is the prefix of what Check signs. A to-be-signed certificate or CRL starts with an ASN.1 SEQUENCE tag, so a
// check's signature is never valid for one.
const check = "chancery: does this key sign? "

// Check signs test data with a key and verifies the signature.
func Check(key crypto.Signer) error {
	alg, err := tbs.AlgorithmOf(key.Public())
	if err != nil {
		return err
	}
	message := append([]byte(check), rand.Text()...)
	sig, err := crypto.SignMessage(key, rand.Reader, message, alg.Hash)
	if err != nil {
		return fmt.Errorf("signing with the key: %w", err)
	}
	return alg.Check(key.Public(), message, sig)
}

// Private reports whether a file is accessible only to its owner, or is also readable by a group that it is Lent to.
func Private(info fs.FileInfo) bool {
	mode := info.Mode().Perm()
	return mode&0o077 == 0 || (mode&0o037 == 0 && Lent(info))
}

// Lent reports whether a file or directory belongs to root and to a group that includes this process but not root.
// Kubernetes mounts volumes that way for non-root pods (fsGroup), where root-owned with mode 0440 is the strictest a
// Secret can be.
func Lent(info fs.FileInfo) bool {
	st, ok := sys.IDOf(info)
	groups, err := os.Getgroups()
	return ok && err == nil && st.UID == 0 && st.GID != 0 && os.Geteuid() != 0 &&
		slices.Contains(append(groups, os.Getegid()), int(st.GID))
}

// maxSecret bounds the file of a secret. Cloud IAM tokens that serve as passwords have several kilobytes.
const maxSecret = 64 << 10

// ReadSecret reads a password, token or PIN from a Private file, which may have a byte order mark, and strips the line
// ending. what names it in errors, which never contain the secret.
func ReadSecret(what, path string) (string, error) {
	data, err := readPrivate(what, path)
	if err != nil {
		return "", err
	}
	text, err := infile.Text(data)
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", what, path, err)
	}
	return singleLine(what, path, text)
}

// singleLine strips the line ending from a secret, and rejects one that is empty or has several lines.
func singleLine(what, path, text string) (string, error) {
	secret := strings.TrimRight(text, "\r\n")
	if secret == "" || strings.ContainsAny(secret, "\r\n") {
		return "", fmt.Errorf("%s %s must contain a single line", what, path)
	}
	return secret, nil
}

// readPrivate reads a small file that nobody else can read.
func readPrivate(what, path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // reading a pipe would block
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", what, err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", what, err)
	}
	switch {
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s %s is not a regular file", what, path)
	case !Private(info):
		return nil, fmt.Errorf("%s %s has mode %04o; expected 0600", what, path, info.Mode().Perm())
	case info.Size() > maxSecret:
		return nil, fmt.Errorf("%s %s is too large: %d bytes (limit %d, on one line)",
			what, path, info.Size(), maxSecret)
	}
	data, err := infile.ReadAll(path, f, maxSecret)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", what, err)
	}
	return data, nil
}

// DropUnneeded deletes the keys whose references are in have and not in needed. A failure is logged and leaves the key
// unused in the store.
func DropUnneeded(ctx context.Context, s Store, have, needed map[string]bool, logger *slog.Logger) {
	for ref := range have {
		if needed[ref] {
			continue
		}
		if err := s.Delete(ctx, ref); err != nil {
			logger.Warn("cannot delete the key of an expired issuer", "key", ref, "reason", err.Error())
		}
	}
}
