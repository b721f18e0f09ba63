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

// A note stores Evidence.SiblingCRLs and Evidence.Verifiers as the last entries of Sample, under reserved consumer IDs.
// Earlier releases ignore an entry that is not in Behind, so this needs no new version of the encoding.
const (
	firstVerifierSlot = math.MaxUint64 - MaxVerifiers + 1
	verifierPrefix    = "verifier "
	siblingSlot       = firstVerifierSlot - 1
	siblingName       = "sibling CRLs"
)

func (e *Evidence) reservedSlots() int { return len(e.Verifiers) + min(len(e.SiblingCRLs), 1) }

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
	first := uint64(firstVerifierSlot)
	if e.SiblingCRLs != "" {
		first = siblingSlot
	}
	all := slices.DeleteFunc(slices.Clone(e.Sample), func(l Laggard) bool { return l.Consumer >= first })
	for len(all) > 0 && len(all)+e.reservedSlots() > MaxSample {
		i := max(0, slices.IndexFunc(all, func(l Laggard) bool { return !strings.HasPrefix(l.Why, NeedsAction) }))
		all = slices.Delete(all, i, i+1)
	}
	if e.SiblingCRLs != "" {
		all = append(all, Laggard{Consumer: siblingSlot, Name: siblingName, Why: e.SiblingCRLs})
	}
	for i, c := range e.Verifiers {
		all = append(all, c.slot(i))
	}
	return all
}

// splitSample reverses storedSample. Slots that it would not have written stay in Sample.
func (e *Evidence) splitSample() {
	e.splitVerifiers()
	if n := len(e.Sample) - 1; n >= 0 {
		if l := e.Sample[n]; l.Consumer == siblingSlot && l.Name == siblingName && l.Why != "" {
			e.Sample, e.SiblingCRLs = append([]Laggard(nil), e.Sample[:n]...), l.Why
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
	e.Sample, e.Verifiers = append([]Laggard(nil), e.Sample[:first]...), all
}

// SameVerifiers reports whether both list the same programs and versions, whatever their counts and names.
func (e *Evidence) SameVerifiers(o *Evidence) bool {
	return slices.EqualFunc(e.Verifiers, o.Verifiers, func(a, b VerifierCount) bool { return a.Verifier == b.Verifier })
}
