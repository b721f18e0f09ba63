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
	"sync"

	"github.com/chancery-project/chancery/policy/wasm"
)

// scan is a state of the automaton that reads a client's first line. It holds no data back, so it needs neither a
// buffer nor a timeout. HTTP servers are lenient in different ways, so it takes a line for a request if:
//
//   - its first word is one of methods, and a second word follows. Python serves "GET x" with the headers after it.
//     STOMP starts with "CONNECT" alone, and NATS with "CONNECT {", which no HTTP server accepts without a version;
//   - its first word is in upper case and its second is a path, "*" or a URL. Node.js serves such a line without a
//     version, or with that of RTSP or ICE, and then reads further requests; or
//   - its third or last word starts with "HTTP/", in any case.
//
// A header of the PROXY protocol counts as a request too, because servers such as nginx read HTTP after it.
//
// Blank lines before the line are skipped. So are control characters, as Netty does. Only the last rule applies after
// them, because the others would now and then match the random bytes of a binary protocol such as TLS. A control
// character within the first word means such a protocol.
type scan struct {
	verdict   verdict
	signature string // what remains of proxySignature, while all bytes have matched it
	binary    bool   // a control character came before the first word
	words     int    // that have begun, counted up to 4
	inWord    bool   // the last byte was not white space
	prefix    string // the current word, while it may become a method or version
	method    string // after one of methods, until the next word: connect, or anyMethod
	shape     shape
	version   bool // the latest word starts with the version
}

// verdict is the automaton's result for a connection.
type verdict byte

// The verdicts are also the numbers of their states.
const (
	undecided verdict = iota
	isHTTP
	isOther
)

const (
	version            = "HTTP/"
	connect, anyMethod = "CONNECT", "*"
	// spaces separate words. The last six do so for servers that split the line as Latin-1 text.
	spaces = " \t\r\n\v\f\x1c\x1d\x1e\x1f\x85\xa0"
	// proxySignature starts version 2 of the PROXY protocol.
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n"
)

// methods lacks OPTIONS, with which SIP also starts. PROXY starts version 1 of the PROXY protocol.
var methods = []string{"GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", connect, "TRACE", "PROXY"}

// start is the state before the first byte.
var start = scan{signature: proxySignature}

// next returns the state after one more byte. It matches proxySignature in parallel with the line.
func (s scan) next(c byte) scan {
	if s.verdict != undecided {
		return s
	}
	rest, matches := strings.CutPrefix(s.signature, string([]byte{c}))
	if matches && rest == "" {
		return scan{verdict: isHTTP}
	}
	s.signature = ""
	if s = s.nextInLine(c); matches {
		s.signature = rest
	}
	return s
}

// nextInLine handles white space and leading control characters, and passes other bytes to nextInWord.
func (s scan) nextInLine(c byte) scan {
	space := strings.IndexByte(spaces, c) >= 0
	switch {
	case !space && s.words == 0 && (c < ' ' || c == 0x7f):
		s.binary = true
	case !space:
		return s.nextInWord(c)
	case c == '\n' && s.version:
		return scan{verdict: isHTTP}
	case c == '\n' && s.words > 0:
		return scan{verdict: isOther}
	case s.words == 1 && s.prefix == connect:
		s.method = connect
	case s.words == 1 && slices.Contains(methods, s.prefix):
		s.method = anyMethod
	}
	s.inWord = false
	s.prefix = ""
	return s
}

// nextInWord handles a byte of a word. It tracks whether the first word is one of methods, whether a later one starts
// with the version, and the line's shape.
func (s scan) nextInWord(c byte) scan {
	if s.method == anyMethod || (s.method == connect && c != '{') {
		return scan{verdict: isHTTP}
	}
	// matching is set while the word may still become a method or the version.
	matching := s.prefix != ""
	if !s.inWord {
		matching = !s.binary
		if s.words == 0 && !s.binary {
			s.shape = inMethod
		}
		s = scan{words: min(s.words+1, 4), inWord: true, shape: s.shape}
	}
	s.shape = s.shape.next(s.words, c)
	if s.shape == hasTarget {
		return scan{verdict: isHTTP}
	}
	candidates := []string{version}
	if s.words == 1 {
		if c < ' ' {
			return scan{verdict: isOther}
		}
		candidates = methods
	} else if 'a' <= c && c <= 'z' {
		c -= 'a' - 'A'
	}
	s.prefix += string([]byte{c})
	if !matching || !slices.ContainsFunc(candidates, func(word string) bool { return strings.HasPrefix(word, s.prefix) }) {
		s.prefix = ""
	}
	if s.prefix == version {
		if s.words == 3 {
			return scan{verdict: isHTTP}
		}
		s.prefix = ""
		s.version = true
	}
	return s
}

// shape is how far a line has matched an upper-case method and a request target.
type shape byte

const (
	noMatch    shape = iota
	inMethod         // the first word has only upper-case letters, "-" and "_"
	inScheme         // the second word may be a URL's scheme
	afterColon       // the scheme has ended with a colon
	hasTarget        // the second word is a path, "*" or a URL
)

// next returns the shape after a byte of the word with this number.
func (s shape) next(word int, c byte) shape {
	upper := 'A' <= c && c <= 'Z'
	switch {
	case s == noMatch || word > 2:
	case word == 1:
		if upper || c == '-' || c == '_' {
			return inMethod
		}
	case s == inMethod && c == '*', s != inScheme && c == '/':
		return hasTarget
	case s == afterColon:
	case c == ':':
		return afterColon
	case upper || ('a' <= c && c <= 'z') || ('0' <= c && c <= '9') || c == '+' || c == '-' || c == '.':
		return inScheme
	}
	return noMatch
}

var automaton = sync.OnceValue(func() *wasm.Automaton {
	return wasm.NewAutomaton([]scan{undecided: start, isHTTP: {verdict: isHTTP}, isOther: {verdict: isOther}}, scan.next)
})
