package board

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/wait"
)

// crowded returns a note with every field, every program and a full sample.
func crowded() Note {
	n := Note{Replica: "a", Seen: time.UnixMilli(1).UTC(), named: true}
	e := &n.Evidence
	for _, f := range e.textFields() {
		*f.value = strings.Repeat("x", MaxWhy)
	}
	for i := range MaxVerifiers {
		e.Verifiers = append(e.Verifiers, VerifierCount{fmt.Sprint("envoy/1.", i), 2, []string{"a", "b"}})
	}
	for i := range uint64(MaxSample) {
		e.Sample = append(e.Sample, Laggard{Consumer: i + 1, Name: "pod", Why: "lags", Reason: wait.NeedsAction})
	}
	return n
}

func TestNamedFieldsDisplaceNothing(t *testing.T) {
	s := newSealer(t)
	n := crowded()
	n.Evidence.unknown = []field{{"of a later release", "kept"}}
	if got := must(decode(must(n.encode(s, td)), s, td, "a")); !reflect.DeepEqual(got.Evidence, n.Evidence) {
		t.Errorf("%+v reads as %+v", n.Evidence, got.Evidence)
	}
	for _, room := range []int{12_000, 3_000} {
		e := n.Evidence.trim(room, true)
		if size := len(must(e.append(nil, true))); size > room || e.Failure == "" {
			t.Errorf("room for %d: %d bytes", room, size)
		}
	}
	n.Evidence.Failure += "x"
	if _, err := n.encode(s, td); err == nil {
		t.Error("a field that no reader accepts was written")
	}
}

func TestEarlierVersionsKeepTheReasonInTheSentence(t *testing.T) {
	long := strings.Repeat("w", MaxWhy)
	for _, reason := range []wait.Reason{wait.Follows, wait.NeedsAction, wait.OnlyExited} {
		e := Evidence{Sample: []Laggard{{Consumer: 1, Why: long, Reason: reason}}}
		got := (&reader{rest: must(e.append(nil, false))}).evidence(false).Sample[0]
		if got.Cause() != reason {
			t.Errorf("the reason %d reads as %d: %s", reason, got.Cause(), got.Why)
		}
	}
	if quoting := (Laggard{Why: "rejected: " + NeedsAction, Reason: wait.Follows}); quoting.Cause() != wait.Follows {
		t.Error("a proxy's words decide the reason")
	}
}

type inFormat int

func (f *inFormat) Document() *document.Document { return &document.Document{Format: int(*f)} }

func TestNotesFollowTheDocumentsFormat(t *testing.T) {
	inYard(t, func(y *yard) {
		format := inFormat(document.CrossFormat)
		open := func(name string) *Board {
			b := y.open(name)
			b.config.State = &format
			b.Own(func(*Note) {})
			return b
		}
		expect := func(when, want string) {
			t.Helper()
			all := must(y.shop.Notes(y.ctx))
			got := fmt.Sprint(all["running"][0], all["stops"][0], all["crashes"][0], all["forgotten"][0])
			if got != want {
				t.Errorf("%s: the versions are %s, want %s", when, got, want)
			}
		}
		write := func(all ...*Board) {
			for _, b := range all {
				must(0, b.write(y.ctx, true))
			}
		}
		running, stops, crashes, forgotten := open("running"), open("stops"), open("crashes"), open("forgotten")
		write(running, stops, crashes, forgotten)
		expect("before the upgrade is finished", "2 2 2 2")
		format = document.NamedFormat
		write(running, stops, crashes, forgotten)
		expect("afterwards", "4 4 4 4")

		y.run(stops)()
		sleep(twinTime)
		write(running, forgotten)
		must(0, running.UseEarlierVersion(y.ctx, []string{"running", "stops", "crashes"}))
		expect("at a downgrade", "4 2 2 2")
		format = document.CrossFormat
		write(running)
		expect("after a downgrade", "2 2 2 2")
	})
}
