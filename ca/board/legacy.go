package board

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/lib/wait"
)

// This file has what the versions 2 and 3 of a note need, which releases up to 0.7.0 read. They have no room for
// further fields, and keep a consumer's reason in its sentence.

// NeedsAction starts the Why of a consumer that will not catch up by itself, so that its Until keeps moving.
const NeedsAction = "needs action: "

// OnlyExited ends the stored Why of an agent that lags only because of programs that have exited. Like NeedsAction, it
// must not be reworded.
const OnlyExited = " [exited]"

// Cause returns the consumer's Reason, or else the one that its sentence has.
func (l Laggard) Cause() wait.Reason {
	switch {
	case l.Reason != 0:
		return l.Reason
	case strings.Contains(l.Why, NeedsAction):
		return wait.NeedsAction
	case strings.HasSuffix(l.Why, OnlyExited):
		return wait.OnlyExited
	}
	return wait.Follows
}

// asSentence returns the consumer with its reason in Why.
func (l Laggard) asSentence() Laggard {
	out := Laggard{Consumer: l.Consumer, Name: l.Name, Why: l.Why}
	switch reason := l.Cause(); {
	case reason == out.Cause():
	case reason == wait.NeedsAction:
		out.Why = text.Clip(NeedsAction+l.Why, MaxWhy)
	case reason == wait.OnlyExited:
		out.Why = text.Clip(l.Why, MaxWhy-len(OnlyExited)) + OnlyExited
	}
	return out
}

// UseEarlierVersion rewrites the notes that no process is going to, so that releases up to 0.7.0 read them. Running
// replicas rewrite theirs once the document's format is lowered.
func (b *Board) UseEarlierVersion(ctx context.Context, live []string) error {
	c := b.config
	all, err := c.Store.Notes(ctx)
	if err != nil {
		return err
	}
	for name, raw := range all {
		n, err := decode(raw, c.Sealer, c.Domain, name)
		if err != nil || !n.named || (slices.Contains(live, name) && time.Since(n.Seen) < twinTime) {
			continue
		}
		n.named = false
		if raw, _, err = b.encode(n); err == nil {
			err = b.put(ctx, name, raw)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// These versions store the fields of textFields, and Evidence.Verifiers, as the last entries of Sample, under reserved
// consumer IDs. A release ignores an entry that is not in Behind.
const (
	firstVerifierSlot = math.MaxUint64 - MaxVerifiers + 1
	verifierPrefix    = "verifier "
)

// slotOf returns the consumer ID of a field in the result of textFields, which has n.
func slotOf(i, n int) uint64 { return firstVerifierSlot - uint64(n-i) }

func (e *Evidence) reservedSlots() int {
	n := len(e.Verifiers)
	for _, s := range e.textFields() {
		n += min(len(*s.value), 1)
	}
	return n
}

func (c VerifierCount) slot(i int) Laggard {
	names := c.Names
	for len(strings.Join(names, "\n")) > MaxWhy {
		names = names[:len(names)-1]
	}
	return Laggard{
		Consumer: firstVerifierSlot + uint64(i), Name: fmt.Sprintf("%s%d %s", verifierPrefix, c.Count, c.Verifier),
		Why: strings.Join(names, "\n"),
	}
}

// storedSample returns Sample with the reserved slots. To make room, it drops the consumers that need no action first.
func (e *Evidence) storedSample() []Laggard {
	all := lists.Map(e.Sample, Laggard.asSentence)
	if e.reservedSlots() == 0 {
		return all
	}
	var reserved []Laggard
	fields := e.textFields()
	for i, s := range fields {
		if *s.value != "" {
			reserved = append(reserved, Laggard{Consumer: slotOf(i, len(fields)), Name: s.name, Why: *s.value})
		}
	}
	for i, c := range e.Verifiers {
		reserved = append(reserved, c.slot(i))
	}
	all = slices.DeleteFunc(all, func(l Laggard) bool { return l.Consumer >= reserved[0].Consumer })
	for len(all) > 0 && len(all)+e.reservedSlots() > MaxSample {
		i := max(0, slices.IndexFunc(all, func(l Laggard) bool { return l.Cause() != wait.NeedsAction }))
		all = slices.Delete(all, i, i+1)
	}
	return append(all, reserved[max(0, len(reserved)-MaxSample):]...)
}

// splitSample reverses storedSample. Slots that it would not have written stay in Sample.
func (e *Evidence) splitSample() {
	e.splitVerifiers()
	fields := e.textFields()
	for i, s := range slices.Backward(fields) {
		if n := len(e.Sample) - 1; n >= 0 {
			if l := e.Sample[n]; l.Consumer == slotOf(i, len(fields)) && l.Name == s.name && l.Why != "" {
				e.Sample = append([]Laggard(nil), e.Sample[:n]...)
				*s.value = l.Why
			}
		}
	}
}

func (e *Evidence) splitVerifiers() {
	first := slices.IndexFunc(e.Sample, func(l Laggard) bool { return l.Consumer >= firstVerifierSlot })
	if first < 0 {
		return
	}
	var all []VerifierCount
	for i, l := range e.Sample[first:] {
		count, id, _ := strings.Cut(strings.TrimPrefix(l.Name, verifierPrefix), " ")
		c := VerifierCount{Verifier: id}
		c.Count, _ = strconv.ParseUint(count, 10, 64) // the comparison below detects an error
		if l.Why != "" {
			c.Names = strings.Split(l.Why, "\n")
		}
		if c.slot(i) != l {
			return
		}
		all = append(all, c)
	}
	e.Sample = append([]Laggard(nil), e.Sample[:first]...)
	e.Verifiers = all
}
