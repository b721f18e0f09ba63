package httpguard

import (
	"slices"

	w "github.com/chancery-project/chancery/policy/wasm"
)

// The module is also an HTTP filter, so that both share one virtual machine. It does what no built-in filter can:
//
//   - After a request for an upgrade, Envoy forwards all bytes unchecked. The filter holds them back until the
//     application has switched protocols, or one that declines would read them as further requests.
//   - An application that ignores the method seems to accept CONNECT, so the tunnel must not start with a request.
//   - It resets a stream instead of sending a response that is marked with ResetHeader.
//
// It must come directly before the router. Filters share one buffer, so a later one could release what is held back.
const (
	// ResetHeader marks a response that stands for a closed connection. With the value Relay, an inbound filter leaves
	// it to the client's proxy.
	ResetHeader = "x-chancery-reset"
	Relay       = "relay"
	// Outbound is the root ID of a filter in front of a client, which checks no tunnel and holds nothing back.
	Outbound = "outbound"
	// TunnelMessage is what Envoy logs when it closes a tunnel.
	TunnelMessage = "closed a CONNECT tunnel that carries HTTP, which policies cannot check; declare the port as TCP"
)

// A stream's state is a mode and a number. Ordinary requests have none.
const (
	modeAt, numberAt, streamStateSize = textsAt - 8, textsAt - 4, 8

	passing  = 0
	offered  = 1 // an upgrade; the number is what remains of the request's body
	holding  = 2
	scanning = 3 // a tunnel's first line; the number is the automaton's state
)

// More constants of the Proxy-Wasm ABI.
const (
	notFound                        = 1
	requestHeaders, responseHeaders = 0, 2 // map types
	requestBody                     = 0    // a buffer type
	request, response               = 0, 1 // stream types
	actionWatermark                 = 2    // pause, and stop reading when the buffer is full
)

// More imported functions.
const (
	getHeader = logMessage + 1 + iota
	replaceHeader
	removeHeader
	continueStream
)

var streamImports = []w.Function{
	{Name: "proxy_get_header_map_value", Parameters: 5, Results: 1},
	{Name: "proxy_replace_header_map_value", Parameters: 5, Results: 1},
	{Name: "proxy_remove_header_map_value", Parameters: 3, Results: 1},
	{Name: "proxy_continue_stream", Parameters: 1, Results: 1},
}

func streamExports() []w.Function {
	return []w.Function{
		{Name: "proxy_on_request_headers", Parameters: 3, Results: 1, Locals: 2, Body: onRequestHeaders()},
		{Name: "proxy_on_request_body", Parameters: 3, Results: 1, Locals: 2, Body: onRequestBody()},
		{Name: "proxy_on_response_headers", Parameters: 3, Results: 1, Body: onResponseHeaders()},
	}
}

const (
	textsAt        = bufferAt - 256
	streamProperty = "chancery_stream"
)

// texts are the strings that the filter passes to host functions.
var texts = []string{
	streamProperty, "plugin_root_id", ":method", ":status", "upgrade", "content-length", "x-envoy-max-retries", "0",
	"connection", ResetHeader, TunnelMessage,
}

func textSegment() w.Segment {
	s := w.Segment{Address: textsAt}
	for _, t := range texts {
		s.Data = append(s.Data, t...)
	}
	return s
}

// text returns the address and size of one of texts.
func text(s string) w.Code {
	at := textsAt
	for _, t := range texts[:slices.Index(texts, s)] {
		at += len(t)
	}
	return slices.Concat(w.Constant(at), w.Constant(len(s)))
}

func equals(a w.Code, n int) w.Code       { return w.Equal(a, w.Constant(n)) }
func word(at int) w.Code                  { return w.LoadWord(at, w.Constant(0)) }
func setWord(at int, value w.Code) w.Code { return w.StoreWord(w.Constant(at), value) }

var (
	intoBuffer = slices.Concat(w.Constant(resultAt), w.Constant(sizeAt))
	proceed    = w.Constant(actionContinue)
	isInbound  = slices.Concat(setWord(sizeAt, w.Constant(0)),
		w.Drop(w.Call(getProperty, text("plugin_root_id"), intoBuffer)), w.IsZero(word(sizeAt)))
)

// hasHeader reads a header into the buffer. A value that does not fit reads as empty.
func hasHeader(headers int, name string) w.Code {
	return slices.Concat(setWord(sizeAt, w.Constant(0)),
		w.IsZero(equals(w.Call(getHeader, w.Constant(headers), text(name), intoBuffer), notFound)))
}

func bufferIs(value string) w.Code {
	same := equals(word(sizeAt), len(value))
	for i, c := range []byte(value) {
		same = w.And(same, equals(w.Load(bufferAt, w.Constant(i)), int(c)))
	}
	return same
}

func reset(stream int) w.Code {
	return slices.Concat(w.Drop(w.Call(closeStream, w.Constant(stream))), w.Exit(w.Constant(actionPause)))
}

func saveState(mode int, number w.Code) w.Code {
	return slices.Concat(setWord(modeAt, w.Constant(mode)), setWord(numberAt, number),
		w.When(w.Call(setProperty, text(streamProperty), w.Constant(modeAt), w.Constant(streamStateSize)),
			reset(request)))
}

// loadState reads the state into the buffer, or ends the function if there is none.
func loadState() w.Code {
	return w.When(w.Call(getProperty, text(streamProperty), intoBuffer), w.Exit(proceed))
}

func modeIs(mode int) w.Code { return equals(word(bufferAt), mode) }
func savedNumber() w.Code    { return word(bufferAt + numberAt - modeAt) }

func onRequestHeaders() w.Code {
	const length, i = 3, 4
	const maxDigits = 9
	more := w.Less(w.Get(i), word(sizeAt))
	remove := func(name string) w.Code { return w.Drop(w.Call(removeHeader, w.Constant(requestHeaders), text(name))) }
	digit := w.Subtract(w.Load(bufferAt, w.Get(i)), w.Constant('0'))
	return slices.Concat(
		w.When(hasHeader(requestHeaders, "upgrade"),
			// Envoy has validated the length. If digits are left out, too little passes, never too much.
			w.Drop(hasHeader(requestHeaders, "content-length")),
			w.While(w.And(w.And(more, w.Less(w.Get(i), w.Constant(maxDigits))), w.Less(digit, w.Constant(10))),
				w.Set(length, w.Add(w.Multiply(w.Get(length), w.Constant(10)), digit)),
				w.Set(i, w.Add(w.Get(i), w.Constant(1)))),
			// Envoy 1.40 would hold the body back too, for which the application waits.
			w.When(w.Get(length), remove("upgrade"), remove("connection")),
			// A retry would send the shared buffer. So a client's proxy, which needs retries, holds nothing back.
			w.When(w.IsZero(isInbound), w.Exit(proceed)),
			w.When(w.Call(replaceHeader, w.Constant(requestHeaders), text("x-envoy-max-retries"), text("0")),
				reset(request)),
			saveState(offered, w.Get(length)), w.Exit(proceed)),
		w.Drop(hasHeader(requestHeaders, ":method")),
		w.When(bufferIs("CONNECT"), w.When(isInbound, saveState(scanning, w.Constant(int(undecided))))),
		proceed,
	)
}

func onRequestBody() w.Code {
	const size, number, offset = 1, 3, 4
	hold := w.Exit(w.Constant(actionWatermark))
	is := func(v verdict) w.Code { return equals(w.Get(number), int(v)) }
	inBuffer := w.Remainder(w.Get(offset), w.Constant(bufferSize))
	return slices.Concat(
		loadState(), w.Set(number, savedNumber()),
		w.When(modeIs(passing), w.Exit(proceed)),
		w.When(modeIs(holding), hold),
		w.When(modeIs(offered),
			w.When(w.Less(w.Get(number), w.Get(size)), saveState(holding, w.Constant(0)), hold),
			saveState(offered, w.Subtract(w.Get(number), w.Get(size))), w.Exit(proceed)),
		w.While(w.And(w.Less(w.Get(offset), w.Get(size)), w.IsZero(w.Or(is(isHTTP), is(isOther)))),
			w.When(w.IsZero(inBuffer),
				w.When(w.Call(getBufferBytes, w.Constant(requestBody), w.Get(offset), w.Constant(bufferSize),
					intoBuffer), reset(request))),
			w.Set(number,
				w.Load(tableAt, w.Add(w.Multiply(w.Get(number), w.Constant(256)), w.Load(bufferAt, inBuffer)))),
			w.Set(offset, w.Add(w.Get(offset), w.Constant(1)))),
		w.When(is(isOther), saveState(passing, w.Constant(0)), w.Exit(proceed)),
		saveState(scanning, w.Get(number)),
		w.When(is(isHTTP), w.Drop(w.Call(logMessage, w.Constant(levelWarn), text(TunnelMessage))), reset(request)),
		proceed,
	)
}

func onResponseHeaders() w.Code {
	return slices.Concat(
		w.When(hasHeader(responseHeaders, ResetHeader),
			w.When(bufferIs(Relay), w.When(isInbound, w.Exit(proceed))), reset(response)),
		w.Drop(hasHeader(responseHeaders, ":status")),
		w.When(w.IsZero(bufferIs("101")), w.Exit(proceed)),
		loadState(),
		w.When(modeIs(holding), saveState(passing, w.Constant(0)), w.Drop(w.Call(continueStream, w.Constant(request))),
			w.Exit(proceed)),
		w.When(modeIs(offered), saveState(passing, w.Constant(0))),
		proceed,
	)
}
