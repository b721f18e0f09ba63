package httpguard

import (
	"slices"
	"sync"

	"github.com/chancery-project/chancery/policy/wasm"
)

// Message is what Envoy logs when it closes a connection.
const Message = "closed a connection that was detected as TCP and carries HTTP, RTSP or a PROXY header; " +
	"declare the port's protocol by its name or appProtocol in the Service"

// StateProperty is the name under which Envoy stores each connection's state, so the module allocates nothing. A filter
// before the guard can set it to Passed, which turns the guard off for that connection.
const StateProperty, Passed = "chancery_http_guard", string(rune(isOther))

// The module's memory, which is one page.
const (
	resultAt   = 0 // where host functions write the address of their result
	sizeAt     = 4 // and its size
	stateAt    = 8
	propertyAt = 16
	messageAt  = 64
	tableAt    = 256
	bufferAt   = 48 << 10 // holds the result of each host function
	bufferSize = 16 << 10
)

// Constants of the Proxy-Wasm ABI.
const (
	actionContinue, actionPause = 0, 1
	downstreamData              = 2 // a buffer type
	downstream                  = 2 // a stream type
	levelWarn                   = 3
)

// The imported functions, by index.
const (
	getProperty = iota
	setProperty
	getBufferBytes
	closeStream
	logMessage
)

// Module returns the network and HTTP filters, for version 0.2.1 of the Proxy-Wasm ABI. Callers must not change it.
var Module = sync.OnceValue(func() []byte {
	return wasm.Assemble(
		append([]wasm.Function{
			getProperty:    {Name: "proxy_get_property", Parameters: 4, Results: 1},
			setProperty:    {Name: "proxy_set_property", Parameters: 4, Results: 1},
			getBufferBytes: {Name: "proxy_get_buffer_bytes", Parameters: 5, Results: 1},
			closeStream:    {Name: "proxy_close_stream", Parameters: 1, Results: 1},
			logMessage:     {Name: "proxy_log", Parameters: 3, Results: 1},
		}, streamImports...),
		append([]wasm.Function{
			{Name: "proxy_abi_version_0_2_1"},
			{Name: "proxy_on_context_create", Parameters: 2},
			{Name: "proxy_on_memory_allocate", Parameters: 1, Results: 1, Body: wasm.Constant(bufferAt)},
			{Name: "proxy_on_downstream_data", Parameters: 3, Results: 1, Locals: 2, Body: onData()},
		}, streamExports()...),
		1, []wasm.Segment{
			{Address: propertyAt, Data: []byte(StateProperty)}, {Address: messageAt, Data: []byte(Message)},
			automaton().Segment(tableAt), texts.Segment(),
		},
	)
})

// onData runs the automaton over the bytes that have arrived. If a host function fails, it closes the connection.
func onData() wasm.Code {
	const size, state, offset = 1, 3, 4 // parameters and locals, which start at 0
	is := func(v verdict) wasm.Code { return wasm.Equal(wasm.Get(state), wasm.Constant(int(v))) }
	inBuffer := wasm.Remainder(wasm.Get(offset), wasm.Constant(bufferSize))
	refuse := slices.Concat(wasm.Drop(wasm.Call(closeStream, wasm.Constant(downstream))),
		wasm.Exit(wasm.Constant(actionPause)))
	name := slices.Concat(wasm.Constant(propertyAt), wasm.Constant(len(StateProperty)))
	result := slices.Concat(wasm.Constant(resultAt), wasm.Constant(sizeAt))
	return slices.Concat(
		// Load the connection's state, if it has one. A host function returns 0 on success. A verdict is final.
		wasm.When(wasm.IsZero(wasm.Call(getProperty, name, result)), wasm.Set(state, wasm.Load(bufferAt, wasm.Constant(0)))),
		wasm.When(is(isOther), wasm.Exit(wasm.Constant(actionContinue))),
		wasm.When(is(isHTTP), wasm.Exit(wasm.Constant(actionPause))),
		// Feed the bytes to the automaton until it has a verdict, fetching them one buffer at a time.
		wasm.While(wasm.And(wasm.Less(wasm.Get(offset), wasm.Get(size)), wasm.IsZero(wasm.Or(is(isHTTP), is(isOther)))),
			wasm.When(wasm.IsZero(inBuffer),
				wasm.When(wasm.Call(getBufferBytes, wasm.Constant(downstreamData), wasm.Get(offset), wasm.Constant(bufferSize),
					result), refuse)),
			wasm.Set(state, automaton().Next(tableAt, wasm.Get(state), wasm.Load(bufferAt, inBuffer))),
			wasm.Set(offset, wasm.Add(wasm.Get(offset), wasm.Constant(1)))),
		// Save the state for the next bytes, and close the connection if it carries HTTP.
		wasm.Store(wasm.Constant(stateAt), wasm.Get(state)),
		wasm.When(wasm.Call(setProperty, name, wasm.Constant(stateAt), wasm.Constant(1)), refuse),
		wasm.When(is(isHTTP),
			wasm.Drop(wasm.Call(logMessage, wasm.Constant(levelWarn), wasm.Constant(messageAt), wasm.Constant(len(Message)))),
			refuse),
		wasm.Constant(actionContinue),
	)
}
