package ca

import (
	"math/bits"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/chancery-project/chancery/ca/audit"
)

// chainOf returns the ancestries of a chain in which certificate i has the serial i.
func chainOf(length int) []Ancestry {
	chain := make([]Ancestry, length)
	for i := 1; i < length; i++ {
		chain[i] = chain[i-1].Next(strconv.Itoa(i - 1))
	}
	return chain
}

func TestAnAncestryIsShortAndLeadsToEveryAncestorInFewRounds(t *testing.T) {
	const length = 600
	chain := chainOf(length)
	position := map[Mark]int{}
	for i := range chain {
		position[MarkOf(strconv.Itoa(i))] = i
	}
	for i, a := range chain {
		if len(a.Marks) > DirectAncestors+bits.Len(uint(i)) {
			t.Fatalf("step %d has %d marks", i, len(a.Marks))
		}
		if got, err := parseAncestry(a.String()); err != nil || !reflect.DeepEqual(got, a) {
			t.Fatalf("step %d is read as %v: %v", i, got, err)
		}
	}
	for revoked := range length - 1 {
		rounds := 0
		for known := revoked; known < length-1; rounds++ { // the certificates from revoked to known are found
			isFound := func(m Mark) bool { return position[m] >= revoked && position[m] <= known }
			next := known
			for next+1 < length && slices.ContainsFunc(chain[next+1].Marks, isFound) {
				next++
			}
			if next == known {
				t.Fatalf("nothing leads from step %d to step %d", next+1, revoked)
			}
			known = next
		}
		if rounds > bits.Len(length) || (revoked < DirectAncestors && rounds > 1) {
			t.Errorf("finding the renewals of step %d takes %d rounds", revoked, rounds)
		}
	}
}

func TestAnIntentNamesItsAncestors(t *testing.T) {
	a := chainOf(3)[2]
	renewal := audit.Requester{CredentialID: "serial=1"}
	for name, tc := range map[string]struct {
		intent audit.Record
		want   []string
	}{
		"alone":       {audit.Record{Requester: renewal, Detail: a.describe("")}, []string{"0", "1", "1"}},
		"with names":  {audit.Record{Requester: renewal, Detail: a.describe("CN=a, DNS:b")}, []string{"0", "1", "1"}},
		"no ancestry": {audit.Record{Requester: renewal, Detail: "DNS:b"}, []string{"1"}},
		"malformed":   {audit.Record{Requester: renewal, Detail: "ancestry=2.AAAA"}, []string{"1"}},
		"token":       {audit.Record{Requester: audit.Requester{CredentialID: "JTI=1"}}, nil},
	} {
		same := func(m Mark, serial string) bool { return m == MarkOf(serial) }
		if got := AncestorsOf(&tc.intent); !slices.EqualFunc(got, tc.want, same) {
			t.Errorf("%s: got %x, want the marks of %q", name, got, tc.want)
		}
	}
}
