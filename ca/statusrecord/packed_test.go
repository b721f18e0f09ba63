package statusrecord

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/serials"
	"github.com/chancery-project/chancery/test/process"
)

var serialKey = serials.Key{1, 2, 3, 4, 5, 6, 7, 8, 9}

// issued returns certificates that three processes issued over a day with three lifetimes. One in every is revoked.
func issued(n, every int) (all []Revoked) {
	r := rand.New(rand.NewPCG(1, 2))
	serial := make([]byte, 20)
	for range 3 {
		s := serials.New(serialKey)
		for i := 0; i < n/3; {
			if s.Next(serial[4:]); r.IntN(every) == 0 {
				i++
				expiry := 1_800_000_000 + int64(len(all)*86400/n+3600*r.IntN(3))
				all = append(all,
					Revoked{hex.EncodeToString(serial), time.Unix(expiry, 0).UTC(), "00000000000000aa", "cc"})
			}
		}
	}
	slices.SortFunc(all, compare)
	return all
}

func TestPackedListFitsKubernetes(t *testing.T) {
	n := 15_000
	room := 20 << 10
	if process.Full() {
		n = 201_000
		room = 256<<10 - restOfRecord
	}
	sealer := newSealer(t)
	for _, every := range []int{1, 3} {
		all := append(issued(n, every), many(50, 2)...) // also random serials
		slices.SortFunc(all, compare)
		shared := pack(slices.Clone(all), serialKey, room)
		record := sample()
		record.Share(shared)
		data := must(record.encode(sealer, td))
		t.Logf("one in %d revoked: %d bytes for %d", every, len(data), len(all))
		got := must(decode(data, sealer, td, record.Replica))
		if shared.Omitted != 0 || shared.Bytes > room || len(data) > room+restOfRecord || !slices.Equal(got.Revoked, all) {
			t.Fatalf("%d omitted, %d read from %d bytes", shared.Omitted, len(got.Revoked), len(data))
		}
		if bytes.Contains(data, serialKey[:]) {
			t.Error("the key is not sealed")
		}
		got.Replica = "heir" // as when a log is replaced, or the state is resealed
		next := must(decodeAfter(got, must(got.encode(sealer, td)), sealer, td, "heir"))
		if !identical(next.Revoked, got.Revoked) {
			t.Error("an unchanged list was unpacked again")
		}
	}
}

func TestPackedListCountsWhatDoesNotFit(t *testing.T) {
	all := append(issued(6000, 50), many(100, 1)...)
	sealer := newSealer(t)
	record := sample()
	slices.SortFunc(all, compare)
	shared := pack(slices.Clone(all), serialKey, 4<<10)
	record.Share(shared)
	got := must(decode(must(record.encode(sealer, td)), sealer, td, record.Replica))
	if shared.Bytes > 4<<10 || len(got.Revoked) < 1000 || len(got.Revoked)+int(got.Omitted) != len(all) ||
		!slices.Equal(got.Revoked, shared.Revoked) {
		t.Errorf("%d bytes hold %d of %d; %d are omitted", shared.Bytes, len(got.Revoked), len(all), got.Omitted)
	}
}

// A packed list is written only with a key, and when it is needed.
func TestShortListsStayPlain(t *testing.T) {
	inYard(t, func(y *yard) {
		b := y.open("a")
		key := [32]byte(serialKey)
		b.config.Store = narrow{y.shop}
		for _, c := range []struct {
			n      int
			key    *[32]byte
			packed bool
		}{{900, &key, false}, {6000, nil, false}, {6000, &key, true}} {
			if s := b.Pack(issued(c.n, 1), c.key); (s.packed != nil) != c.packed || (s.Omitted > 0) != (c.key == nil) {
				t.Errorf("%d certificates, key %v: packed %v, %d omitted", c.n, c.key != nil, s.packed != nil, s.Omitted)
			}
		}
	})
}

func FuzzLocated(f *testing.F) {
	f.Add([]byte("revocatn\x01Ilog!therun__\x02\x01\x01\x02\x03"))
	f.Add([]byte("revocatn\xff"))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := &reader{rest: data}
		if all := r.located(nil, serialKey.Cipher()); !r.bad && len(all) > len(data) {
			t.Errorf("%d certificates from %d bytes", len(all), len(data))
		}
	})
}
