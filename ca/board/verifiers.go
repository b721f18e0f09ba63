package board

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// VerifierCount is the consumers of a replica that run one program in one version.
type VerifierCount struct {
	Verifier string // see verifiers.Parse; empty for an unknown program
	Count    uint64
	Names    []string // of some of them, each on one line
}

// MaxVerifiers limits Evidence.Verifiers.
const MaxVerifiers = 10

// A note stores the fields of textSlots, and Evidence.Verifiers, as the last entries of Sample, under reserved
// consumer IDs. Earlier releases ignore an entry that is not in Behind, so this needs no new encoding.
const (
	firstVerifierSlot = math.MaxUint64 - MaxVerifiers + 1
	verifierPrefix    = "verifier "
)

// textSlot is a field that is stored, unless it is empty, as the Why of one entry.
type textSlot struct {
	id    uint64
	name  string
	value *string
}

// textSlots returns them in ascending order.
func (e *Evidence) textSlots() []textSlot {
	return []textSlot{
		{firstVerifierSlot - 12, "files", &e.Files}, // this and the next are omitted if all other slots are in use
		{firstVerifierSlot - 11, "facts", &e.facts},
		{firstVerifierSlot - 10, "unread", &e.unread},
		{firstVerifierSlot - 9, "config", &e.config},
		{firstVerifierSlot - 8, "addresses", &e.addresses},
		{firstVerifierSlot - 7, "stopped", &e.stopped},
		{firstVerifierSlot - 6, "stale", &e.Stale},
		{firstVerifierSlot - 5, "unverified", &e.Unverified},
		{firstVerifierSlot - 4, "next bundle key", &e.NextBundleKey},
		{firstVerifierSlot - 3, "failure", &e.Failure},
		{firstVerifierSlot - 2, "ztunnel domain", &e.ZtunnelDomain},
		{firstVerifierSlot - 1, "sibling CRLs", &e.SiblingCRLs},
	}
}

func (e *Evidence) reservedSlots() int {
	n := len(e.Verifiers)
	for _, s := range e.textSlots() {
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
	if e.reservedSlots() == 0 {
		return e.Sample
	}
	var reserved []Laggard
	for _, s := range e.textSlots() {
		if *s.value != "" {
			reserved = append(reserved, Laggard{Consumer: s.id, Name: s.name, Why: *s.value})
		}
	}
	for i, c := range e.Verifiers {
		reserved = append(reserved, c.slot(i))
	}
	all := slices.DeleteFunc(slices.Clone(e.Sample), func(l Laggard) bool { return l.Consumer >= reserved[0].Consumer })
	for len(all) > 0 && len(all)+e.reservedSlots() > MaxSample {
		i := max(0, slices.IndexFunc(all, func(l Laggard) bool { return !strings.HasPrefix(l.Why, NeedsAction) }))
		all = slices.Delete(all, i, i+1)
	}
	return append(all, reserved[max(0, len(reserved)-MaxSample):]...)
}

// splitSample reverses storedSample. Slots that it would not have written stay in Sample.
func (e *Evidence) splitSample() {
	e.splitVerifiers()
	for _, s := range slices.Backward(e.textSlots()) {
		if n := len(e.Sample) - 1; n >= 0 {
			if l := e.Sample[n]; l.Consumer == s.id && l.Name == s.name && l.Why != "" {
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

// SameVerifiers reports whether both list the same programs and versions, whatever their counts and names.
func (e *Evidence) SameVerifiers(o *Evidence) bool {
	return slices.EqualFunc(e.Verifiers, o.Verifiers, func(a, b VerifierCount) bool { return a.Verifier == b.Verifier })
}
