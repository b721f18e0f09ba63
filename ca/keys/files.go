package keys

import (
	"bytes"
	"context"
	"crypto"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"filippo.io/age"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
)

// workFactor is scrypt's cost as a power of two: 64 MiB and a fifth of a second per key, once per process. The
// passphrase should be long and random, which makes the factor uncritical. Tests lower it.
var workFactor = 16

const (
	maxWorkFactor = 18
	minPassphrase = 16
	maxKeyFile    = 64 << 10
	filesPrefix   = "file:"
)

// FilesConfig configures a Files store.
type FilesConfig struct {
	Dir            string // made with mode 0700 by Generate, if it does not exist
	PassphraseFile string // one line of at least 16 bytes, mode 0600
}

// Files is a Store in a directory. Each key is a file NAME.age, named by its key ID and encrypted with a passphrase in
// the age format (`age -d` decrypts it). A key is decrypted when first opened and stays in memory.
type Files struct {
	config FilesConfig
	closed atomic.Bool

	mu     sync.Mutex // guards opened, and is held while a file is written or decrypted
	opened map[string]crypto.Signer
}

// OpenFiles checks the passphrase file. The directory need not exist yet.
func OpenFiles(c FilesConfig) (*Files, error) {
	f := &Files{config: c, opened: map[string]crypto.Signer{}}
	if _, err := f.passphrase(); err != nil {
		return nil, err
	}
	return f, nil
}

func (f *Files) passphrase() (string, error) {
	data, err := readPrivate("passphrase file", f.config.PassphraseFile)
	if err != nil {
		return "", err
	}
	// A byte order mark is a part of the passphrase, because stored keys may be encrypted with it.
	p, err := singleLine("passphrase file", f.config.PassphraseFile, string(data))
	if err == nil && len(p) < minPassphrase {
		err = fmt.Errorf(
			"passphrase in %s is too short: %d bytes (minimum %d); generate one with `head -c 32 /dev/urandom | "+
				"base64`",
			f.config.PassphraseFile, len(p), minPassphrase)
	}
	return p, err
}

// Generate creates a key, writes it encrypted to a file, and returns a reference of the form file:KEY-ID.
func (f *Files) Generate(_ context.Context, kt ca.KeyType) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.usable(); err != nil {
		return "", err
	}
	key, err := ca.GenerateKey(kt)
	if err != nil {
		return "", fmt.Errorf("generating key: %w", err)
	}
	id, err := IDOf(key.Public())
	if err != nil {
		return "", err
	}
	sealed, err := f.encrypt(key)
	if err != nil {
		return "", fmt.Errorf("encrypting key %s: %w", id, err)
	}
	if err := f.write(id+".age", sealed); err != nil {
		return "", fmt.Errorf("writing key %s: %w", id, err)
	}
	f.opened[id] = key
	return filesPrefix + id, nil
}

func (f *Files) encrypt(key crypto.Signer) ([]byte, error) {
	pass, err := f.passphrase()
	if err != nil {
		return nil, err
	}
	to, err := age.NewScryptRecipient(pass)
	if err != nil {
		return nil, err
	}
	to.SetWorkFactor(workFactor)
	pem, err := trust.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	w, err := age.Encrypt(&out, to)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(pem)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}

// write stores a file atomically and durably.
func (f *Files) write(name string, data []byte) error {
	if err := durable.MakeDirs(f.config.Dir); err != nil {
		return err
	}
	return durable.Replace(filepath.Join(f.config.Dir, name), data, 0o600)
}

// Open returns a signer for a key. It decrypts the key's file only on the first call.
func (f *Files) Open(_ context.Context, ref string) (crypto.Signer, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.usable(); err != nil {
		return nil, err
	}
	id, err := fileID(ref)
	if err != nil {
		return nil, err
	}
	key, ok := f.opened[id]
	if !ok {
		if key, err = f.read(id); err != nil {
			return nil, fmt.Errorf("opening key %s: %w", id, err)
		}
		f.opened[id] = key
	}
	return signer{key, f.usable}, nil
}

// read decrypts a key's file, and checks that it holds the key with this ID.
func (f *Files) read(id string) (crypto.Signer, error) {
	path := filepath.Join(f.config.Dir, id+".age")
	file, err := infile.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %w", ErrNotFound, err)
	} else if err != nil {
		return nil, err
	}
	defer file.Close()
	pass, err := f.passphrase()
	if err != nil {
		return nil, err
	}
	who, err := age.NewScryptIdentity(pass)
	if err != nil {
		return nil, err
	}
	who.SetMaxWorkFactor(maxWorkFactor)
	plain, err := age.Decrypt(io.LimitReader(file, maxKeyFile), who)
	if err != nil {
		return nil, fmt.Errorf("cannot decrypt %s with the passphrase in %s: %w", path, f.config.PassphraseFile, err)
	}
	pem, err := io.ReadAll(plain)
	if err != nil {
		return nil, fmt.Errorf("%s is corrupt or truncated: %w", path, err)
	}
	key, err := trust.ParseKey(pem)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if have, err := IDOf(key.Public()); err != nil || have != id {
		return nil, fmt.Errorf("%s contains a different key, %s", path, have)
	}
	return key, nil
}

// Delete removes a key's file. A missing file is no error.
func (f *Files) Delete(_ context.Context, ref string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.usable(); err != nil {
		return err
	}
	id, err := fileID(ref)
	if err != nil {
		return err
	}
	delete(f.opened, id)
	if err := durable.RemoveFile(filepath.Join(f.config.Dir, id+".age")); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("deleting key %s: %w", id, err)
	}
	return durable.SyncDirectory(f.config.Dir)
}

// fileID returns the key ID in a reference. It must be hex, so that no reference can escape the directory.
func fileID(ref string) (string, error) {
	id, ok := strings.CutPrefix(ref, filesPrefix)
	if !ok || id == "" || len(id) > 64 || strings.Trim(id, "0123456789abcdef") != "" {
		return "", fmt.Errorf("opening key %q: %w: expected a reference of the form %sHEX",
			ref, ErrNotFound, filesPrefix)
	}
	return id, nil
}

// Close disables all of the store's signers.
func (f *Files) Close() error {
	f.closed.Store(true)
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.opened)
	return nil
}

func (f *Files) usable() error {
	if f.closed.Load() {
		return ErrClosed
	}
	return nil
}
