package endorsement

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// holder has a bundle key and its history: the real CA, or a thief with a copy.
type holder struct {
	t        *testing.T
	key      crypto.Signer
	recovery ed25519.PrivateKey // nil for a thief
	history  History
}

func newEd25519() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil)
	return key
}

func (h *holder) pin() string { return PinOf(PublicKey(h.key)) }

func (h *holder) add(s Statement, by, key crypto.Signer) {
	h.t.Helper()
	s.Key = PublicKey(key)
	if (by != nil && s.Approve(by) != nil) || s.Sign(key) != nil {
		h.t.Fatal("cannot sign")
	}
	h.key = key
	h.history = h.history.With(s)
}

func (h *holder) rotate(next crypto.Signer) {
	last := h.history.Last()
	h.add(Statement{Kind: Succeed, Recovery: last.Recovery, Serial: last.Serial}, h.key, next)
}

func (h *holder) nameRecoveryKey() {
	next := newEd25519()
	if h.recovery == nil {
		h.add(Statement{Kind: Introduce, Recovery: PublicKey(next)}, nil, h.key)
	} else {
		h.add(Statement{Kind: Replace, Recovery: PublicKey(next), Serial: h.history.Last().Serial + 1}, h.recovery, h.key)
	}
	h.recovery = next
}

func (h *holder) recover() {
	ticket, err := NewTicket(h.recovery, h.history.Last().Serial+1)
	if err != nil {
		h.t.Fatal(err)
	}
	h.key = ticket.Key
	h.history = h.history.With(ticket.Statement)
}

// forge adds a statement of any kind, with the keys that a thief has. He may also claim the real recovery key's approval.
func (h *holder) forge(r *rand.Rand, realKey []byte) {
	recovery := newEd25519()
	s := Statement{Kind: Kind(1 + r.IntN(4)), Recovery: PublicKey(recovery), Serial: r.Uint64()}
	by := []crypto.Signer{h.key, h.key, recovery}[r.IntN(3)]
	key := h.key
	if s.Kind == Succeed {
		key = newEd25519()
	}
	h.add(s, by, key)
	if last := &h.history[len(h.history)-1]; r.IntN(4) == 0 {
		last.By = realKey
		last.Sign(key)
	}
}

// Whatever thieves present to a client that knows the recovery key, it settles on the real key after a recovery and
// stays there.
func TestOnlyTheRecoveryKeyEndsATheft(t *testing.T) {
	captured := 0
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		real := &holder{t: t, key: newEd25519()}
		client := Pinned(real.pin())
		real.nameRecoveryKey()
		client = client.Follow(real.history.Marshal())
		var seen History // everything that anyone has signed
		for range 3 {
			for range r.IntN(3) { // the client misses these
				[]func(){real.nameRecoveryKey, func() { real.rotate(newEd25519()) }}[r.IntN(2)]()
			}
			thief := &holder{t: t, key: real.key, history: real.history}
			for range 1 + r.IntN(4) {
				thief.forge(r, PublicKey(real.recovery))
			}
			if client = client.Follow(thief.history.Marshal()); client.Pin != real.pin() {
				captured++
			}
			epoch := client.Epoch
			real.recover()
			client = client.Follow(real.history.Marshal())
			seen = slices.Concat(seen, thief.history, real.history)
			r.Shuffle(len(seen), func(i, j int) { seen[i], seen[j] = seen[j], seen[i] })
			client = client.Follow(seen[:min(len(seen), MaxHistory)].Marshal())
			if client.Pin != real.pin() || client.Recovery != PinOf(PublicKey(real.recovery)) || client.Epoch <= epoch {
				t.Fatalf("seed %d: the client has %+v; the real key is %s", seed, client, real.pin())
			}
		}
	}
	if captured < 50 {
		t.Errorf("thieves captured the client only %d times, so the test shows little", captured)
	}
}

func TestEveryEarlierPinLeadsToTheKey(t *testing.T) {
	real := &holder{t: t, key: newEd25519()}
	pins := []string{real.pin()}
	inStore, _ := ecdsa.GenerateKey(elliptic.P256(), nil)
	for _, step := range []func(){
		func() { real.rotate(inStore) }, real.nameRecoveryKey, func() { real.rotate(newEd25519()) }, real.nameRecoveryKey,
		real.recover, func() { real.rotate(newEd25519()) },
	} {
		step()
		pins = append(pins, real.pin())
	}
	for i, pin := range pins {
		got := Pinned(pin).Follow(real.history.Marshal())
		if got.Pin != real.pin() || got.Recovery != PinOf(PublicKey(real.recovery)) {
			t.Errorf("pin %d leads to %+v", i, got)
		}
	}
	if got := real.history.Pins(); !slices.Equal(got, slices.Compact(pins)) {
		t.Errorf("the pins are %v, want %v", got, pins)
	}
	if got := real.history.Predecessors(PublicKey(real.key)); len(got) != 1 {
		t.Errorf("%d predecessors, want only the one after the recovery", len(got))
	}
}

func TestANewPinOverrulesWhatWasLearned(t *testing.T) {
	learned := Trust{Origin: "a", Pin: "b", Recovery: "thief", Serial: 9}
	for pin, want := range map[string]Trust{"": learned, "a": learned, "b": Pinned("b"), "c": Pinned("c")} {
		if got := learned.Configured(pin); got != want {
			t.Errorf("pin %q gives %+v, want %+v", pin, got, want)
		}
	}
}

func TestAFullHistoryFitsAndKeepsTheRecoveryKey(t *testing.T) {
	real := &holder{t: t, key: newEd25519()}
	client := Pinned(real.pin())
	real.nameRecoveryKey()
	client = client.Follow(real.history.Marshal())
	for range MaxHistory + 5 {
		key, _ := ecdsa.GenerateKey(elliptic.P256(), nil) // the larger type
		real.rotate(key)
	}
	real.recover()
	data := real.history.Marshal()
	if h, err := ParseHistory(data); err != nil || len(h) != MaxHistory || client.Follow(data).Pin != real.pin() {
		t.Errorf("%d statements in %d bytes: %v", len(h), len(data), err)
	}
}

func TestRecoveryFilesAsPeopleSaveThem(t *testing.T) {
	key := newEd25519()
	ticket, _ := NewTicket(key, 1)
	for name, save := range map[string]func([]byte) []byte{
		"unchanged": bytes.Clone,
		"on Windows": func(b []byte) []byte {
			return append([]byte("\ufeff"), bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n"))...)
		},
		"without the last line break": bytes.TrimSpace,
		"after a note":                func(b []byte) []byte { return append([]byte("For the CA of example.org\n"), b...) },
	} {
		if got, err := ParseRecoveryKey(save(EncodeRecoveryKey(key))); err != nil || !got.Equal(key) {
			t.Errorf("the key %s: %v", name, err)
		}
		if got, err := ParseTicket(save(ticket.Encode())); err != nil || !got.Key.Equal(ticket.Key) {
			t.Errorf("the ticket %s: %v", name, err)
		}
	}
	if _, err := ParseTicket(EncodeRecoveryKey(key)); err == nil || !strings.Contains(err.Error(), "RECOVERY KEY") {
		t.Errorf("a key in the place of a ticket: %v", err)
	}
	ticket.Key = newEd25519()
	if _, err := ParseTicket(ticket.Encode()); err == nil {
		t.Error("a ticket with another key is accepted")
	}
}

func FuzzHistory(f *testing.F) {
	ticket, _ := NewTicket(newEd25519(), 1)
	f.Add(History{ticket.Statement}.Marshal())
	client := Trust{Pin: PinOf(PublicKey(newEd25519())), Recovery: PinOf(PublicKey(newEd25519()))}
	f.Fuzz(func(t *testing.T, data []byte) {
		if got := client.Follow(data); got != client {
			t.Errorf("a history without the client's keys leads to %+v", got)
		}
		if h, err := ParseHistory(data); err == nil && !bytes.Equal(h.Marshal(), data) {
			t.Error("the history changes when it is encoded again")
		}
	})
}

func TestAPinFileGoesBackOnlyOverPlannedRotations(t *testing.T) {
	ca := &holder{t: t, key: newEd25519()}
	ca.nameRecoveryKey()
	var pins []string
	for range 3 {
		pins = append(pins, ca.pin())
		ca.rotate(newEd25519())
	}
	expect := func(what, pin, want string) {
		t.Helper()
		history := ca.history.Marshal()
		if got := Pinned(pins[1]).Follow(history).Reconfigured(pin, history); got.Pin != want || got.Origin != pin {
			t.Errorf("%s: %+v, want the pin %s", what, got, want)
		}
	}
	expect("a file that lags", pins[2], ca.pin())
	expect("a restored key", pins[0], pins[0])
	ca.recover()
	expect("a stolen key", pins[0], ca.pin())
}
