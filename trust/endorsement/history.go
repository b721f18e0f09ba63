package endorsement

import (
	"bytes"
	"cmp"
	"crypto"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/crypto/cryptobyte"
)

// A CA's key history is a list of signed statements, which lead a client from an earlier bundle key to the present one.
// It has the roles of The Update Framework's root metadata: the online bundle key names its successor, and the offline
// recovery key overrules it. The statements are not chained by hashes, so a restore that forks the list does no harm.

// Kind is what a statement does.
type Kind uint8

// The kinds, and who approves each.
const (
	Introduce Kind = iota + 1 // nobody; it names the first recovery key
	Succeed                   // the previous bundle key
	Replace                   // the previous recovery key; it names the next one
	Overrule                  // the recovery key; it names a bundle key, whatever earlier ones have signed
)

// Statement says which keys a CA has. Key signs each statement too, so that a client which pins only that key learns
// the recovery key, and so that a thief cannot name the real CA's key as a successor of his own.
type Statement struct {
	Kind     Kind
	Key      []byte // the bundle key
	Recovery []byte // the recovery key; empty for none
	// Serial orders the statements that a recovery key approves. The others repeat the last one.
	Serial uint64
	By     []byte // the key that approves; empty for Introduce

	Signature, Approval []byte // by Key and by By
}

// Domain separation prefixes. They must never change.
const (
	signaturePrefix = "chancery key statement v1\n"
	approvalPrefix  = "chancery key approval v1\n"
)

// Limits of a history, which must fit into a TLS extension.
const (
	MaxHistory      = 128 // statements
	MaxHistoryBytes = 40 << 10
)

// addField appends a field, preceded by its length in one byte.
func addField(b *cryptobyte.Builder, field []byte) {
	b.AddUint8LengthPrefixed(func(b *cryptobyte.Builder) { b.AddBytes(field) })
}

// text returns the bytes that are signed: a prefix, and all fields but the two signatures.
func (s *Statement) text(prefix string) []byte {
	b := cryptobyte.NewBuilder([]byte(prefix))
	b.AddUint8(uint8(s.Kind))
	b.AddUint64(s.Serial)
	for _, key := range [][]byte{s.Key, s.Recovery, s.By} {
		addField(b, key)
	}
	return b.BytesOrPanic() // no key has 256 bytes
}

// Approve sets By and Approval. It comes before Sign.
func (s *Statement) Approve(by crypto.Signer) (err error) {
	s.By = PublicKey(by)
	s.Approval, err = SignText(by, s.text(approvalPrefix))
	return err
}

// Sign adds the signature of the statement's own bundle key.
func (s *Statement) Sign(key crypto.Signer) (err error) {
	s.Signature, err = SignText(key, s.text(signaturePrefix))
	return err
}

// Valid reports whether the statement has the signatures that its kind needs.
func (s *Statement) Valid() bool {
	approved := s.Kind == Introduce || VerifyText(s.By, s.text(approvalPrefix), s.Approval)
	return approved && VerifyText(s.Key, s.text(signaturePrefix), s.Signature)
}

// History is a CA's statements, oldest first.
type History []Statement

// Marshal returns the form in which a history is stored and sent.
func (h History) Marshal() []byte {
	var out []byte
	for i := range h {
		b := cryptobyte.NewBuilder(h[i].text(""))
		addField(b, h[i].Signature)
		addField(b, h[i].Approval)
		out = append(out, b.BytesOrPanic()...)
	}
	return out
}

// ParseHistory reverses Marshal. It verifies no signature, and returns the statements before an error.
func ParseHistory(data []byte) (h History, _ error) {
	for in := cryptobyte.String(data); !in.Empty(); {
		if len(h) == MaxHistory || len(data) > MaxHistoryBytes {
			return h, fmt.Errorf("the key history has more than %d statements or %d bytes", MaxHistory, MaxHistoryBytes)
		}
		var s Statement
		ok := in.ReadUint8((*uint8)(&s.Kind)) && in.ReadUint64(&s.Serial)
		for _, field := range []*[]byte{&s.Key, &s.Recovery, &s.By, &s.Signature, &s.Approval} {
			ok = ok && in.ReadUint8LengthPrefixed((*cryptobyte.String)(field))
		}
		if !ok {
			return h, errors.New("the key history is truncated")
		}
		h = append(h, s)
	}
	return h, nil
}

// Last returns the newest statement, or a zero one.
func (h History) Last() Statement {
	if len(h) == 0 {
		return Statement{}
	}
	return h[len(h)-1]
}

// With returns the history with a further statement. A full history loses its oldest Succeed statement, or its oldest
// statement if it has none. The pins from before that rotation then stop working.
func (h History) With(s Statement) History {
	next := append(slices.Clone(h), s)
	if len(next) > MaxHistory {
		i := max(0, slices.IndexFunc(next, func(s Statement) bool { return s.Kind == Succeed }))
		next = slices.Delete(next, i, i+1)
	}
	return next
}

// Pins returns the pins of all bundle keys in the history, oldest first.
func (h History) Pins() (pins []string) {
	add := func(key []byte) {
		if pin := PinOf(key); !slices.Contains(pins, pin) {
			pins = append(pins, pin)
		}
	}
	for _, s := range h {
		if s.Kind == Succeed {
			add(s.By)
		}
		add(s.Key)
	}
	return pins
}

// Predecessors returns the pins from which planned rotations alone lead to a key, newest first.
func (h History) Predecessors(key []byte) (pins []string) {
	for _, s := range slices.Backward(h) {
		if s.Kind == Succeed && bytes.Equal(s.Key, key) {
			key = s.By
			pins = append(pins, PinOf(s.By))
		}
	}
	return pins
}

// Trust is what a client knows of a CA's keys. It must be stored: a client that has only its configured pin believes
// whoever has that key.
type Trust struct {
	Origin   string `json:"origin,omitempty"`   // the pin that an admin configured; empty after trust on first use
	Pin      string `json:"pin,omitempty"`      // of the only bundle key that is accepted now
	Recovery string `json:"recovery,omitempty"` // the pin of the recovery key; empty if none is known
	Serial   uint64 `json:"serial,omitempty"`   // of the last statement that a recovery key approved
	// Epoch is the Serial of the last Overrule. When it changes, everything from earlier keys may be a thief's.
	Epoch uint64 `json:"epoch,omitempty"`
}

// Pinned returns the trust of a client that has learned nothing yet.
func Pinned(pin string) Trust { return Trust{Origin: pin, Pin: pin} }

// Configured returns the trust under a configured pin, which may be empty. A new pin overrules every learned key.
func (t Trust) Configured(pin string) Trust {
	switch {
	case pin == "" || pin == t.Origin:
		return t
	case t.Origin == "" && pin == t.Pin: // the same key was pinned on first use
		t.Origin = pin
		return t
	}
	return Pinned(pin)
}

// Reconfigured is Configured for the pin in a pin file. A new pin in that file may lag behind the history that the
// client has last seen, so that history is applied to it.
//
// The exception is a pin that is older than the previous one, with no Overrule after it. That happens when the CA is
// restored from a backup and uses the older key again, so the pin is taken as it is.
func (t Trust) Reconfigured(pin string, history []byte) Trust {
	pinned := t.Configured(pin)
	if pinned == t {
		return t
	}
	h, _ := ParseHistory(history)
	pins := h.Pins()
	followed := pinned.Follow(history)
	wentBack := slices.Index(pins, pin) < slices.Index(pins, cmp.Or(t.Origin, t.Pin))
	if wentBack && followed.Epoch == 0 {
		return pinned
	}
	return followed
}

// Learned reports whether t holds more than a pin: a recovery key, or a successor of the configured key.
func (t Trust) Learned() bool { return t.Recovery != "" || (t.Origin != "" && t.Origin != t.Pin) }

// Follow applies the statements of a history that concern t, and ignores all others. The history may come from anyone.
func (t Trust) Follow(history []byte) Trust {
	h, _ := ParseHistory(history)
	for i := range h {
		if next := t.after(&h[i]); next != t && h[i].Valid() {
			t = next
		}
	}
	return t
}

// after returns the trust that a statement gives if it is valid.
func (t Trust) after(s *Statement) Trust {
	by := PinOf(s.By)
	key := PinOf(s.Key)
	recovery := ""
	if len(s.Recovery) > 0 {
		recovery = PinOf(s.Recovery)
	}
	byRecoveryKey := by == t.Recovery && s.Serial > t.Serial && recovery != ""
	switch {
	case s.Kind == Overrule && byRecoveryKey:
		t.Pin = key
		t.Recovery = recovery
		t.Serial = s.Serial
		t.Epoch = s.Serial
	case s.Kind == Replace && byRecoveryKey:
		t.Recovery = recovery
		t.Serial = s.Serial
	case s.Kind == Succeed && by == t.Pin:
		t.Pin = key
	}
	// A statement by the accepted bundle key may name the first recovery key, but can never replace one.
	if key == t.Pin && t.Recovery == "" && recovery != "" {
		t.Recovery = recovery
		t.Serial = s.Serial
	}
	return t
}
