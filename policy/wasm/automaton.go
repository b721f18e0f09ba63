package wasm

import "slices"

// Automaton is a finite automaton over bytes, as tables for a module's memory. Bytes that no state tells apart share a
// column, because each filter chain's configuration has a copy of the module.
type Automaton struct {
	columns [256]byte
	width   int
	next    []byte // the state after a byte of column c in state s is at s*width+c
}

// NewAutomaton returns the automaton of all states that the first ones lead to. Those are numbered in their order. It
// panics if there are more than 256 states.
func NewAutomaton[S comparable](first []S, next func(S, byte) S) *Automaton {
	states := slices.Clone(first)
	var byByte [256][]byte
	for i := 0; i < len(states); i++ {
		for c := range byByte {
			s := next(states[i], byte(c))
			n := slices.Index(states, s)
			if n < 0 {
				n = len(states)
				states = append(states, s)
			}
			byByte[c] = append(byByte[c], byte(n))
		}
	}
	if len(states) > 256 {
		panic("wasm: an automaton has more than 256 states")
	}
	a := new(Automaton)
	var distinct [][]byte
	for c, column := range byByte {
		n := slices.IndexFunc(distinct, func(other []byte) bool { return slices.Equal(other, column) })
		if n < 0 {
			n = len(distinct)
			distinct = append(distinct, column)
		}
		a.columns[c] = byte(n)
	}
	a.width = len(distinct)
	for s := range states {
		for _, column := range distinct {
			a.next = append(a.next, column[s])
		}
	}
	return a
}

// Segment returns the tables, for an address.
func (a *Automaton) Segment(at int) Segment {
	return Segment{Address: at, Data: slices.Concat(a.columns[:], a.next)}
}

// Next yields the state after a byte, if the memory has Segment(at).
func (a *Automaton) Next(at int, state, c Code) Code {
	return Load(at+len(a.columns), Add(Multiply(state, Constant(a.width)), Load(at, c)))
}
