// Package httpguard keeps HTTP out of the TCP filter chain of a port whose protocol is detected.
//
// Envoy selects a chain before the TLS handshake, by the client's ALPN or by the bytes that arrive before a timeout.
// The client controls both, and the timeout is needed for protocols in which the server speaks first. So the TCP chain
// checks the client's first line again, whenever it arrives, and closes the connection before the application has a
// whole request line. No built-in network filter can match bytes, so the check is a small WebAssembly module.
package httpguard

import (
	"slices"
	"strings"
)

// scan is a state of the automaton that reads a client's first line. It holds no data back, so it needs neither a
// buffer nor a timeout. HTTP servers are lenient in different ways, so it takes a line for a request if:
//
//   - its first word is one of methods;
//   - its first word is in upper case and its second starts with "/", as in HTTP/0.9; or
//   - its third or last word starts with "HTTP/", in any case.
//
// Blank lines before it are skipped. A control character in the first word means a binary protocol.
type scan struct {
	verdict verdict
	words   int    // that have begun, counted up to 4
	inWord  bool   // the last byte was not white space
	prefix  string // the current word, while it may become a method or version
	upper   bool   // the first word has only the characters of an upper-case method
	version bool   // the latest word starts with the version
}

type verdict byte

// The verdicts are also the numbers of their states.
const (
	undecided verdict = iota
	isHTTP
	isOther
)

const (
	version = "HTTP/"
	// spaces separate words. The last six do so for servers that split the line as Latin-1 text.
	spaces = " \t\r\n\v\f\x1c\x1d\x1e\x1f\x85\xa0"
)

// methods lacks OPTIONS, with which RTSP and SIP also start.
var methods = []string{"GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "CONNECT", "TRACE"}

func (s scan) next(c byte) scan {
	switch {
	case s.verdict != undecided:
		return s
	case strings.IndexByte(spaces, c) < 0:
		return s.nextInWord(c)
	case s.words == 1 && slices.Contains(methods, s.prefix), c == '\n' && s.version:
		return scan{verdict: isHTTP}
	case c == '\n' && s.words > 0:
		return scan{verdict: isOther}
	}
	s.inWord, s.prefix = false, ""
	return s
}

func (s scan) nextInWord(c byte) scan {
	starts := !s.inWord
	if starts {
		if s.words == 1 && s.upper && c == '/' {
			return scan{verdict: isHTTP}
		}
		s = scan{words: min(s.words+1, 4), inWord: true, upper: s.words == 0}
	}
	candidates := []string{version}
	if s.words == 1 {
		if c < ' ' {
			return scan{verdict: isOther}
		}
		candidates, s.upper = methods, s.upper && ('A' <= c && c <= 'Z' || c == '-' || c == '_')
	} else if 'a' <= c && c <= 'z' {
		c -= 'a' - 'A'
	}
	longer := s.prefix + string([]byte{c})
	if !starts && s.prefix == "" ||
		!slices.ContainsFunc(candidates, func(word string) bool { return strings.HasPrefix(word, longer) }) {
		longer = ""
	}
	if s.prefix = longer; s.prefix == version {
		if s.words == 3 {
			return scan{verdict: isHTTP}
		}
		s.prefix, s.version = "", true
	}
	return s
}

// transitions returns the automaton as a table: the state after byte c in state s is at s*256+c.
func transitions() (table []byte) {
	states := []scan{undecided: {}, isHTTP: {verdict: isHTTP}, isOther: {verdict: isOther}}
	for i := 0; i < len(states); i++ {
		for c := range 256 {
			next := states[i].next(byte(c))
			n := slices.Index(states, next)
			if n < 0 {
				n, states = len(states), append(states, next)
			}
			table = append(table, byte(n))
		}
	}
	return table
}
