// Package keys protects private keys at rest. It provides the sealing key (Sealer), stores that keep keys outside the
// authority document (Store), and a check that each key still signs (Health).
//
// A Sealer encrypts private keys before they enter the authority document, and authenticates the document. Its key is
// in a separate file, never in the store, so read access to the store reveals no key and write access cannot forge a
// document.
//
// Sealing keys, passphrases and PINs must be unreadable to other users, and a missing one is never recreated. Private
// keys are exposed only as signers.
package keys

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

const keyBytes = 32

// Sealer encrypts and authenticates with keys derived from one sealing key. It is safe for concurrent use.
type Sealer struct {
	aead   cipher.AEAD
	mac    []byte
	others []*Sealer // older keys, used only to open and verify
	file   string    // for messages; may be empty
}

// CreateSealer writes a new sealing key to a file with mode 0600, which must not exist. The write is atomic and
// durable, because losing the key would lose every document sealed with it.
func CreateSealer(path string) (*Sealer, error) {
	text := NewSealingKey()
	if err := durable.CreateNew(path, []byte(text+"\n"), 0o600); err != nil {
		return nil, fmt.Errorf("writing sealing key %s: %w", path, err)
	}
	return ParseSealer(text, "")
}

// NewSealingKey returns a random sealing key in base64.
func NewSealingKey() string {
	key := make([]byte, keyBytes)
	rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}

// LoadSealer reads the sealing key from a file: 32 bytes in base64, readable by its owner only. See ParseSealer.
func LoadSealer(path string) (*Sealer, error) {
	data, err := readPrivate("sealing key", path)
	if err != nil {
		return nil, err
	}
	return ParseSealer(string(data), path)
}

// ParseSealer reads sealing keys in base64, one per line. The first seals, and all of them open, so that the key can be
// rotated. path names their origin in messages.
func ParseSealer(text, path string) (*Sealer, error) {
	text, err := infile.Text([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("sealing key file %s must contain one base64-encoded %d-byte key per line: %w",
			path, keyBytes, err)
	}
	var all []*Sealer
	for line := range strings.FieldsSeq(text) {
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(key) != keyBytes {
			return nil, fmt.Errorf(
				"sealing key file %s must contain one base64-encoded %d-byte key per line; key %d is invalid",
				path, keyBytes, len(all)+1)
		}
		s, err := newSealer(key)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("sealing key file %s is empty; expected one base64-encoded %d-byte key", path, keyBytes)
	}
	all[0].file = path
	all[0].others = all[1:]
	return all[0], nil
}

// String names the key's file and reveals nothing else.
func (s *Sealer) String() string {
	if s.file == "" {
		return "this sealing key"
	}
	return "the sealing key " + s.file
}

func newSealer(key []byte) (*Sealer, error) {
	enc, err := hkdf.Key(sha256.New, key, nil, "chancery sealed keys v1", keyBytes)
	if err != nil {
		return nil, err
	}
	mac, err := hkdf.Key(sha256.New, key, nil, "chancery document v1", keyBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(enc)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	return &Sealer{aead: aead, mac: mac}, nil
}

// Seal encrypts secret with context as associated data. Contexts are part of the stored format and must never change.
func (s *Sealer) Seal(secret []byte, context string) []byte {
	return s.aead.Seal(nil, nil, secret, []byte(context))
}

// Open decrypts what Seal gave for the same context.
func (s *Sealer) Open(sealed []byte, context string) ([]byte, error) {
	secret, err := s.aead.Open(nil, nil, sealed, []byte(context))
	for i := 0; err != nil && i < len(s.others); i++ {
		secret, err = s.others[i].Open(sealed, context)
	}
	if err != nil {
		return nil, fmt.Errorf("unsealing %s: wrong sealing key, or the sealed data was modified or moved", context)
	}
	return secret, nil
}

// MAC returns the authentication code of a document's bytes.
func (s *Sealer) MAC(data []byte) []byte {
	h := hmac.New(sha256.New, s.mac)
	h.Write(data)
	return h.Sum(nil)
}

// CheckMAC reports whether mac is data's, in constant time.
func (s *Sealer) CheckMAC(data, mac []byte) bool {
	return hmac.Equal(s.MAC(data), mac) || slices.ContainsFunc(s.others, func(o *Sealer) bool { return o.CheckMAC(data, mac) })
}

// Primary returns a Sealer that accepts only the key with which s seals.
func (s *Sealer) Primary() *Sealer { return &Sealer{aead: s.aead, mac: s.mac, file: s.file} }

// With returns a Sealer that seals like s, and also opens and verifies what other does.
func (s *Sealer) With(other *Sealer) *Sealer {
	return &Sealer{aead: s.aead, mac: s.mac, file: s.file, others: append(slices.Clip(s.others), other)}
}

// Reseal seals a secret again with the primary key. An empty one stays empty.
func (s *Sealer) Reseal(sealed []byte, context string) ([]byte, error) {
	if len(sealed) == 0 {
		return nil, nil
	}
	secret, err := s.Open(sealed, context)
	if err != nil {
		return nil, err
	}
	return s.Seal(secret, context), nil
}
