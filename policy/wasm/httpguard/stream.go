package httpguard

import (
	"slices"

	"github.com/chancery-project/chancery/policy/wasm"
)

// The module is also an HTTP filter, so that both share one virtual machine. It does three things that no built-in
// filter can:
//
//   - After a request for an upgrade, Envoy forwards all bytes unchecked. The filter holds them back until the
//     application has switched protocols, because an application that declines would read them as further requests.
//   - An application that ignores the method seems to accept CONNECT, so the tunnel must not start with a request.
//   - It resets a stream instead of sending a request or a response that is marked with ResetHeader.
//
// It must come directly before the router. Filters share one buffer, so a later one could release what is held back.
const (
	// ResetHeader marks a response that stands for a closed connection, or an outbound request that must get one. With
	// the value Relay, an inbound filter leaves the response to the client's proxy.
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

	passing  = 0 // the filter has nothing more to check
	offered  = 1 // an upgrade; the number is what remains of the request's body
	holding  = 2 // bytes after an upgrade request, until the application has switched protocols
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

var streamImports = []wasm.Function{
	{Name: "proxy_get_header_map_value", Parameters: 5, Results: 1},
	{Name: "proxy_replace_header_map_value", Parameters: 5, Results: 1},
	{Name: "proxy_remove_header_map_value", Parameters: 3, Results: 1},
	{Name: "proxy_continue_stream", Parameters: 1, Results: 1},
}

func streamExports() []wasm.Function {
	return []wasm.Function{
		{Name: "proxy_on_request_headers", Parameters: 3, Results: 1, Locals: 2, Body: onRequestHeaders()},
		{Name: "proxy_on_request_body", Parameters: 3, Results: 1, Locals: 2, Body: onRequestBody()},
		{Name: "proxy_on_response_headers", Parameters: 3, Results: 1, Body: onResponseHeaders()},
	}
}

const (
	textsAt        = bufferAt - 256
	streamProperty = "chancery_stream"
)

var texts = wasm.Texts{Address: textsAt, All: []string{
	streamProperty, "plugin_root_id", ":method", ":status", "upgrade", "content-length", "x-envoy-max-retries", "0",
	"connection", ResetHeader, TunnelMessage,
}}

var (
	intoBuffer = slices.Concat(wasm.Constant(resultAt), wasm.Constant(sizeAt))
	proceed    = wasm.Constant(actionContinue)
	// An inbound filter has an empty root ID; see Outbound.
	isInbound = slices.Concat(wasm.SetWord(sizeAt, wasm.Constant(0)),
		wasm.Drop(wasm.Call(getProperty, texts.Of("plugin_root_id"), intoBuffer)), wasm.IsZero(wasm.Word(sizeAt)))
)

// hasHeader reads a header into the buffer, and yields whether it is present. A value that does not fit reads as empty.
func hasHeader(headers int, name string) wasm.Code {
	return slices.Concat(wasm.SetWord(sizeAt, wasm.Constant(0)),
		wasm.IsZero(wasm.Is(wasm.Call(getHeader, wasm.Constant(headers), texts.Of(name), intoBuffer), notFound)))
}

// bufferIs yields whether the last result of a host function equals value.
func bufferIs(value string) wasm.Code {
	same := wasm.Is(wasm.Word(sizeAt), len(value))
	for i, c := range []byte(value) {
		same = wasm.And(same, wasm.Is(wasm.Load(bufferAt, wasm.Constant(i)), int(c)))
	}
	return same
}

// reset closes the request or the response, and returns from the function.
func reset(stream int) wasm.Code {
	return slices.Concat(wasm.Drop(wasm.Call(closeStream, wasm.Constant(stream))), wasm.Exit(wasm.Constant(actionPause)))
}

// saveState stores the stream's state. It resets the request if that fails.
func saveState(mode int, number wasm.Code) wasm.Code {
	return slices.Concat(wasm.SetWord(modeAt, wasm.Constant(mode)), wasm.SetWord(numberAt, number),
		wasm.When(wasm.Call(setProperty, texts.Of(streamProperty), wasm.Constant(modeAt), wasm.Constant(streamStateSize)),
			reset(request)))
}

// loadState reads the state into the buffer, or ends the function if there is none.
func loadState() wasm.Code {
	return wasm.When(wasm.Call(getProperty, texts.Of(streamProperty), intoBuffer), wasm.Exit(proceed))
}

// modeIs and savedNumber read the state that loadState has put into the buffer.
func modeIs(mode int) wasm.Code { return wasm.Is(wasm.Word(bufferAt), mode) }
func savedNumber() wasm.Code    { return wasm.Word(bufferAt + numberAt - modeAt) }

// onRequestHeaders gives a state to an inbound request for an upgrade, and to an inbound CONNECT. It removes the
// upgrade from a request that has a body, and resets an outbound request that has ResetHeader.
func onRequestHeaders() wasm.Code {
	const length, i = 3, 4 // locals, which start at 0
	const maxDigits = 9
	more := wasm.Less(wasm.Get(i), wasm.Word(sizeAt))
	remove := func(name string) wasm.Code {
		return wasm.Drop(wasm.Call(removeHeader, wasm.Constant(requestHeaders), texts.Of(name)))
	}
	digit := wasm.Subtract(wasm.Load(bufferAt, wasm.Get(i)), wasm.Constant('0'))
	return slices.Concat(
		wasm.When(hasHeader(requestHeaders, ResetHeader), wasm.When(wasm.IsZero(isInbound), reset(request))),
		wasm.When(hasHeader(requestHeaders, "upgrade"),
			// Envoy has validated the length. If digits are left out, too little passes, never too much.
			wasm.Drop(hasHeader(requestHeaders, "content-length")),
			wasm.While(wasm.And(wasm.And(more, wasm.Less(wasm.Get(i), wasm.Constant(maxDigits))),
				wasm.Less(digit, wasm.Constant(10))),
				wasm.Set(length, wasm.Add(wasm.Multiply(wasm.Get(length), wasm.Constant(10)), digit)),
				wasm.Set(i, wasm.Add(wasm.Get(i), wasm.Constant(1)))),
			// Envoy 1.40 would hold the body back too, for which the application waits.
			wasm.When(wasm.Get(length), remove("upgrade"), remove("connection")),
			// A retry would send the shared buffer. So a client's proxy, which needs retries, holds nothing back.
			wasm.When(wasm.IsZero(isInbound), wasm.Exit(proceed)),
			wasm.When(wasm.Call(replaceHeader, wasm.Constant(requestHeaders), texts.Of("x-envoy-max-retries"), texts.Of("0")),
				reset(request)),
			saveState(offered, wasm.Get(length)), wasm.Exit(proceed)),
		wasm.Drop(hasHeader(requestHeaders, ":method")),
		wasm.When(bufferIs("CONNECT"), wasm.When(isInbound, saveState(scanning, wasm.Constant(int(undecided))))),
		proceed,
	)
}

// onRequestBody lets an upgrade request's own body pass, and holds back what follows it. In a tunnel, it runs the
// automaton over the first line, and resets the stream if that is HTTP.
func onRequestBody() wasm.Code {
	const size, number, offset = 1, 3, 4 // a parameter, and two locals that start at 0
	hold := wasm.Exit(wasm.Constant(actionWatermark))
	is := func(v verdict) wasm.Code { return wasm.Is(wasm.Get(number), int(v)) }
	inBuffer := wasm.Remainder(wasm.Get(offset), wasm.Constant(bufferSize))
	return slices.Concat(
		loadState(), wasm.Set(number, savedNumber()),
		wasm.When(modeIs(passing), wasm.Exit(proceed)),
		wasm.When(modeIs(holding), hold),
		wasm.When(modeIs(offered),
			wasm.When(wasm.Less(wasm.Get(number), wasm.Get(size)), saveState(holding, wasm.Constant(0)), hold),
			saveState(offered, wasm.Subtract(wasm.Get(number), wasm.Get(size))), wasm.Exit(proceed)),
		wasm.While(wasm.And(wasm.Less(wasm.Get(offset), wasm.Get(size)), wasm.IsZero(wasm.Or(is(isHTTP), is(isOther)))),
			wasm.When(wasm.IsZero(inBuffer),
				wasm.When(wasm.Call(getBufferBytes, wasm.Constant(requestBody), wasm.Get(offset), wasm.Constant(bufferSize),
					intoBuffer), reset(request))),
			wasm.Set(number, automaton().Next(tableAt, wasm.Get(number), wasm.Load(bufferAt, inBuffer))),
			wasm.Set(offset, wasm.Add(wasm.Get(offset), wasm.Constant(1)))),
		wasm.When(is(isOther), saveState(passing, wasm.Constant(0)), wasm.Exit(proceed)),
		saveState(scanning, wasm.Get(number)),
		wasm.When(is(isHTTP), wasm.Drop(wasm.Call(logMessage, wasm.Constant(levelWarn), texts.Of(TunnelMessage))),
			reset(request)),
		proceed,
	)
}

// onResponseHeaders resets a response that has ResetHeader. After a 101, it releases the bytes that were held back.
func onResponseHeaders() wasm.Code {
	return slices.Concat(
		wasm.When(hasHeader(responseHeaders, ResetHeader),
			wasm.When(bufferIs(Relay), wasm.When(isInbound, wasm.Exit(proceed))), reset(response)),
		wasm.Drop(hasHeader(responseHeaders, ":status")),
		wasm.When(wasm.IsZero(bufferIs("101")), wasm.Exit(proceed)),
		loadState(),
		wasm.When(modeIs(holding), saveState(passing, wasm.Constant(0)),
			wasm.Drop(wasm.Call(continueStream, wasm.Constant(request))),
			wasm.Exit(proceed)),
		wasm.When(modeIs(offered), saveState(passing, wasm.Constant(0))),
		proceed,
	)
}
