// Package precheck is the Envoy network filter that holds a TCP proxy back until the policy filters before it have
// passed a connection.
//
// Those filters act only on a client's bytes, and no filter can add bytes before the client has sent some. So the
// client's connection leads to an internal one, which starts with a line that Envoy itself sends. If that line reaches
// this filter, the filter removes it, and lets the TCP proxy connect to the application.
package precheck

import (
	"slices"
	"sync"

	"github.com/chancery-project/chancery/policy/wasm"
)

// property is set on a connection whose line has been removed.
const property = "chancery_precheck"

// The module's memory, which is one page.
const (
	resultAt   = 0 // where host functions write the address of their result
	sizeAt     = 4 // and its size
	propertyAt = 8
	bufferAt   = 64  // holds the result of each host function
	maxLine    = 128 // a PROXY header has at most 107 bytes, which Envoy writes at once
)

// Constants of the Proxy-Wasm ABI.
const (
	actionContinue, actionPause = 0, 1
	downstreamData              = 2 // a buffer type
)

// The imported functions, by index.
const (
	getProperty = iota
	setProperty
	getBufferBytes
	setBufferBytes
)

// Module returns the filter, for version 0.2.1 of the Proxy-Wasm ABI. Callers must not change it.
var Module = sync.OnceValue(func() []byte {
	return wasm.Assemble(
		[]wasm.Function{
			getProperty:    {Name: "proxy_get_property", Parameters: 4, Results: 1},
			setProperty:    {Name: "proxy_set_property", Parameters: 4, Results: 1},
			getBufferBytes: {Name: "proxy_get_buffer_bytes", Parameters: 5, Results: 1},
			setBufferBytes: {Name: "proxy_set_buffer_bytes", Parameters: 5, Results: 1},
		},
		[]wasm.Function{
			{Name: "proxy_abi_version_0_2_1"},
			{Name: "proxy_on_context_create", Parameters: 2},
			{Name: "proxy_on_memory_allocate", Parameters: 1, Results: 1, Body: wasm.Constant(bufferAt)},
			{Name: "proxy_on_new_connection", Parameters: 1, Results: 1, Body: wasm.Constant(actionPause)},
			{Name: "proxy_on_downstream_data", Parameters: 3, Results: 1, Locals: 1, Body: onData()},
		},
		1, []wasm.Segment{{Address: propertyAt, Data: []byte(property)}},
	)
})

// onData passes the data of a connection that has the property. Otherwise it waits for a whole line, removes that line,
// and sets the property. A host function returns 0 on success.
func onData() wasm.Code {
	const offset = 3 // a local that starts at 0
	zero := wasm.Constant(0)
	buffer := wasm.Constant(downstreamData)
	name := slices.Concat(wasm.Constant(propertyAt), wasm.Constant(len(property)))
	result := slices.Concat(wasm.Constant(resultAt), wasm.Constant(sizeAt))
	inBuffer := wasm.Less(wasm.Get(offset), wasm.LoadWord(sizeAt, zero))
	next := wasm.Add(wasm.Get(offset), wasm.Constant(1))
	pause := wasm.Exit(wasm.Constant(actionPause))
	return slices.Concat(
		wasm.When(wasm.IsZero(wasm.Call(getProperty, name, result)), wasm.Exit(wasm.Constant(actionContinue))),
		wasm.When(wasm.Call(getBufferBytes, buffer, zero, wasm.Constant(maxLine), result), pause),
		wasm.While(wasm.And(inBuffer, wasm.IsZero(wasm.Equal(wasm.Load(bufferAt, wasm.Get(offset)), wasm.Constant('\n')))),
			wasm.Set(offset, next)),
		wasm.When(wasm.IsZero(inBuffer), pause),
		wasm.Drop(wasm.Call(setBufferBytes, buffer, zero, next, zero, zero)),
		wasm.Drop(wasm.Call(setProperty, name, name)),
		wasm.Constant(actionContinue),
	)
}
