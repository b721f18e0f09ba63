package hop

import (
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/policy/wasm"
	"github.com/chancery-project/chancery/policy/wasm/httpguard"
)

// If a connection has DetectKey, the filter holds it back until it has set ProtocolKey. The TCP proxy after the filter
// must accept early data, or Envoy reads nothing.
const (
	DetectKey = "chancery.detect"
	// These are its values. Timed waits for Delay at most, and Patient without a limit.
	Timed, Patient = "timed", "patient"

	ProtocolKey      = "wasm." + protocolProperty
	protocolProperty = "chancery_protocol"
)

// The values of ProtocolKey.
const (
	HTTP1, HTTP2, TLS, Other = "http1", "http2", "tls", "other"
	// Late says that the client has sent too little within Delay. The server may speak first.
	Late = "late"
)

// MaxLine is how many bytes the filter reads at most. The connection's buffer must hold more.
const MaxLine = 16 << 10

// line is a state of the automaton that reads a client's first bytes. They are HTTP only if they form a request line,
// with a method in upper case, a target and an HTTP version. "GET /PATH" needs no version, as in HTTP/0.9.
type line struct {
	protocol string // the result, if there is one
	part     part
	// text is what the method has matched of "GET", or what the version has matched of "HTTP/1." or "HTTP/2".
	text string
}

type part byte

const (
	atStart  part = iota
	inRecord      // after the first byte of a TLS handshake
	inMethod
	beforeTarget
	inTarget // which has had no slash
	inPath
	inVersion
)

const get = "GET"

// numbered are the states that the module knows by their numbers.
var numbered = []line{
	{}, {protocol: HTTP1}, {protocol: HTTP2}, {protocol: TLS}, {protocol: Other},
	{part: inPath}, {part: inPath, text: get},
}

var automaton = sync.OnceValue(func() *wasm.Automaton { return wasm.NewAutomaton(numbered, line.next) })

// next returns the state after one more byte.
func (l line) next(c byte) line {
	const handshakeRecord, majorVersion = 0x16, 3
	upper := 'A' <= c && c <= 'Z'
	switch {
	case l.protocol != "":
		return l
	case l.part == atStart && c == handshakeRecord:
		return line{part: inRecord}
	case l.part == inRecord && c == majorVersion:
		return line{protocol: TLS}
	case l.part == atStart && upper, l.part == inMethod && (upper || c == '-' || c == '_'):
		if text := l.text + string(c); strings.HasPrefix(get, text) && (l.part == atStart || l.text != "") {
			return line{part: inMethod, text: text}
		}
		return line{part: inMethod}
	case l.part == inMethod && c == ' ':
		if l.text != get {
			l.text = ""
		}
		return line{part: beforeTarget, text: l.text}
	case l.part == inVersion:
		return l.nextInVersion(c)
	case l.part >= beforeTarget:
		return l.nextInTarget(c)
	}
	return line{protocol: Other}
}

// nextInTarget accepts a target that starts like a path, "*", a URL or a host.
func (l line) nextInTarget(c byte) line {
	alphanumeric := '0' <= c && c <= '9' || 'A' <= c && c <= 'Z' || 'a' <= c && c <= 'z'
	switch {
	case l.part == beforeTarget && c == ' ':
		return l
	case l.part == beforeTarget && c == '/':
		return line{part: inPath, text: l.text}
	case l.part == beforeTarget && (alphanumeric || c == '*' || c == '['):
		return line{part: inTarget}
	case l.part == beforeTarget:
	case c == ' ':
		return line{part: inVersion}
	case l.text == get && (c == '\r' || c == '\n'):
		return line{protocol: HTTP1}
	case c == '/':
		return line{part: inPath, text: l.text}
	case c > ' ':
		return l
	}
	return line{protocol: Other}
}

func (l line) nextInVersion(c byte) line {
	switch text := l.text + string([]byte{c}); {
	case text == " ":
		return l
	case text == "HTTP/1.":
		return line{protocol: HTTP1}
	case text == "HTTP/2":
		return line{protocol: HTTP2}
	case strings.HasPrefix("HTTP/1.", text):
		return line{part: inVersion, text: text}
	}
	return line{protocol: Other}
}

// startDetecting follows a call that has read DetectKey.
func startDetecting() wasm.Code {
	return slices.Concat(setFlag(detecting), increase(detectingAt, 1),
		wasm.When(wasm.Is(wasm.Word(sizeAt), len(Timed)), later(self)))
}

func stopDetecting() wasm.Code {
	return slices.Concat(clearFlag(detecting),
		wasm.SetWord(detectingAt, wasm.Subtract(wasm.Word(detectingAt), wasm.Constant(1))))
}

// resume starts the filters after this one. If their TCP proxy waits for its cluster, it takes no data yet. So the
// caller continues once more, which delivers the data that was held back.
var resume = wasm.Drop(wasm.Call(continueStream, wasm.Constant(downstream)))

// giveUp ends the detection with Late.
func giveUp() wasm.Code {
	return slices.Concat(stopDetecting(), store(protocolProperty, texts.Of(Late)), resume, resume)
}

// onData runs the automaton over all bytes that have been held back.
func onData() wasm.Code {
	const size, end, state, offset = 1, 2, 3, 4 // parameters, and locals that start at 0
	is := func(l line) wasm.Code { return wasm.Is(wasm.Get(state), slices.Index(numbered, l)) }
	become := func(protocol string) wasm.Code {
		return wasm.Set(state, wasm.Constant(slices.Index(numbered, line{protocol: protocol})))
	}
	decided := wasm.Constant(0)
	var publish wasm.Code
	for _, protocol := range []string{HTTP1, HTTP2, TLS, Other} {
		decided = wasm.Or(decided, is(line{protocol: protocol}))
		publish = append(publish, wasm.When(is(line{protocol: protocol}), store(protocolProperty, texts.Of(protocol)))...)
	}
	full := wasm.IsZero(wasm.Less(wasm.Get(size), wasm.Constant(MaxLine)))
	return slices.Concat(
		wasm.When(wasm.IsZero(wasm.Word(detectingAt)), wasm.Exit(wasm.Constant(actionContinue))),
		withState(
			wasm.When(has(detecting, 0), wasm.Exit(wasm.Constant(actionContinue))),
			wasm.When(full, wasm.Set(size, wasm.Constant(MaxLine))),
			wasm.When(wasm.Get(size), wasm.Drop(wasm.Call(getBufferBytes, wasm.Constant(downstreamData), wasm.Constant(0),
				wasm.Get(size), wasm.Constant(resultAt), wasm.Constant(sizeAt)))),
			wasm.While(wasm.And(wasm.Less(wasm.Get(offset), wasm.Get(size)), wasm.IsZero(decided)),
				wasm.Set(state, automaton().Next(tableAt, wasm.Get(state), wasm.Load(bufferAt, wasm.Get(offset)))),
				wasm.Set(offset, wasm.Add(wasm.Get(offset), wasm.Constant(1)))),
			// A path of this length is a request's.
			wasm.When(wasm.And(full, wasm.Or(is(line{part: inPath}), is(line{part: inPath, text: get}))), become(HTTP1)),
			wasm.When(wasm.IsZero(decided),
				wasm.When(wasm.IsZero(wasm.Or(full, wasm.Get(end))), wasm.Exit(wasm.Constant(actionPause))), become(Other)),
			stopDetecting(), publish,
			// A guard in this chain is for connections that leave it as TCP. The others go on to a chain that reads them.
			wasm.When(wasm.IsZero(is(line{protocol: Other})), store(httpguard.StateProperty, texts.Of(httpguard.Passed))),
			resume),
		wasm.Constant(actionContinue),
	)
}
