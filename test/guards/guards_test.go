package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/cover"
)

const sample = `package p
func admit(c caller) (int, error) {
	if c.revoked { return 0, errRevoked }
	if err := verify(c); err != nil { return 0, err }
	n, err := disk.Read()
	if err != nil { return 0, err }
	switch {
	case n > 9: return 0, errors.New("too many")
	case n == 0: return other(c)
	case n == 1: return 1, nil
	}
	if c.revoked { return 0, errRevoked }
	return n, err
}
func deny(c caller) *Denial {
	if d := grant(c); d != nil { return d }
	each(func() bool { if c.late { return false }; return true })
	return nil
}
func pick(c caller) error {
	if c.known { return nil }
	return errors.New("unknown")
}`

func TestOnlyRefusalsAreGuards(t *testing.T) {
	guards, err := findGuards("p.go", []byte(sample))
	var names []string
	for _, g := range guards {
		names = append(names, g.name)
	}
	want := []string{
		"p.go admit: c.revoked", "p.go admit: verify refuses", "p.go admit: case n > 9", "p.go admit: c.revoked (2)",
		"p.go deny: grant refuses", "p.go pick: otherwise",
	}
	if err != nil || !slices.Equal(names, want) {
		t.Fatalf("got %q and %v", names, err)
	}
	for block, want := range map[cover.ProfileBlock]bool{
		{StartLine: 3, StartCol: 15, EndLine: 3, EndCol: 39, Count: 1}: true,
		{StartLine: 3, StartCol: 15, EndLine: 3, EndCol: 39}:           false,
		{StartLine: 2, StartCol: 35, EndLine: 3, EndCol: 15, Count: 1}: false, // only its condition
	} {
		if guards[0].isEnteredIn(block) != want {
			t.Errorf("%+v: want %t", block, want)
		}
	}
}

func TestAGuardNeedsATestOrAReason(t *testing.T) {
	entered := map[string]bool{"tested": true, "untested": false}
	for list, want := range map[string]string{
		"# A reason.\nuntested":           "<nil>",
		"":                                "no test enters untested",
		"# A title.\n\nuntested":          "no test enters untested",
		"# A reason.\nuntested\nvanished": "exceptions.txt: vanished",
	} {
		if err := judge(entered, parseExceptions(list)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", list, err, want)
		}
	}
}
