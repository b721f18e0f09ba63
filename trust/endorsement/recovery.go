package endorsement

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// This file has the two files of a recovery. The recovery key stays offline. It signs a ticket, which is carried to the
// servers and holds the next bundle key. A thief who later gets the ticket has no more than that key.

const (
	recoveryKeyBlock = "CHANCERY RECOVERY KEY" // PKCS #8; its own type, so that it is not taken for another key
	ticketBlock      = "CHANCERY RECOVERY TICKET"
)

// MaxRecoveryFile limits both files.
const MaxRecoveryFile = 16 << 10

// EncodeRecoveryKey returns the file of a recovery key.
func EncodeRecoveryKey(key ed25519.PrivateKey) []byte {
	der, _ := x509.MarshalPKCS8PrivateKey(key) // cannot fail
	return pem.EncodeToMemory(&pem.Block{Type: recoveryKeyBlock, Bytes: der})
}

// ParseRecoveryKey reverses EncodeRecoveryKey.
func ParseRecoveryKey(data []byte) (ed25519.PrivateKey, error) {
	der, err := decodeBlock(data, recoveryKeyBlock, "a recovery key from `chancery recovery-key create FILE`")
	if err != nil {
		return nil, err
	}
	parsed, _ := x509.ParsePKCS8PrivateKey(der)
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return nil, errors.New("the recovery key is damaged")
	}
	return key, nil
}

// decodeBlock returns the content of the first PEM block, which must be of the given kind. want describes the file in
// errors.
func decodeBlock(data []byte, kind, want string) ([]byte, error) {
	blocks, err := pki.Decode(data)
	switch {
	case err != nil:
		return nil, fmt.Errorf("it has no complete PEM block; expected %s", want)
	case blocks[0].Type != kind:
		return nil, fmt.Errorf("it holds a %.40s; expected %s", blocks[0].Type, want)
	}
	return blocks[0].Bytes, nil
}

// SerialAt returns the Serial of a statement that a recovery key approves now. The clock orders them, because the
// machine with that key is offline, and a restore may lose the last one.
func SerialAt(now time.Time, after uint64) uint64 { return max(uint64(max(0, now.Unix())), after+1) }

// Ticket is a new bundle key, with the statement by which the recovery key overrules all earlier ones.
type Ticket struct {
	Key       ed25519.PrivateKey
	Statement Statement
}

// NewTicket generates a bundle key, and approves it.
func NewTicket(recovery ed25519.PrivateKey, serial uint64) (*Ticket, error) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	t := &Ticket{key, Statement{Kind: Overrule, Key: public, Recovery: PublicKey(recovery), Serial: serial}}
	return t, errors.Join(t.Statement.Approve(recovery), t.Statement.Sign(key))
}

// Encode returns the ticket's file.
func (t *Ticket) Encode() []byte {
	content := append(t.Key.Seed(), History{t.Statement}.Marshal()...)
	return pem.EncodeToMemory(&pem.Block{Type: ticketBlock, Bytes: content})
}

// ParseTicket reverses Encode, and verifies the signatures.
func ParseTicket(data []byte) (*Ticket, error) {
	content, err := decodeBlock(data, ticketBlock, "a ticket from `chancery recovery-key sign FILE --ticket OUT`")
	if err != nil {
		return nil, err
	}
	damaged := errors.New("the ticket is damaged")
	if len(content) < ed25519.SeedSize {
		return nil, damaged
	}
	h, err := ParseHistory(content[ed25519.SeedSize:])
	t := &Ticket{ed25519.NewKeyFromSeed(content[:ed25519.SeedSize]), h.Last()}
	if s := &t.Statement; err != nil || s.Kind != Overrule || !s.Valid() || !bytes.Equal(s.Key, PublicKey(t.Key)) {
		return nil, damaged
	}
	return t, nil
}
