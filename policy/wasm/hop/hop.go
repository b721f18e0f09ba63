// Package hop is the Envoy network filter at both ends of a hop, which is a connection from one of a proxy's listeners
// to an internal one. The outer end is the connection of the first listener, and the inner end that of the second.
//
// The filter does two things that Envoy 1.40 cannot:
//
//   - It detects the protocol of a client's first bytes (detect.go). Envoy's own inspectors drop a connection whose end
//     arrives while they wait, with all its data.
//   - It closes one end of a hop after the other. Envoy tells an end only that no more data will come. If that end waits
//     to write, it waits forever, and so does the program behind it.
//
// Both ends run on one thread and share the module's memory, so each can select the other's context.
package hop

import (
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/policy/wasm"
	"github.com/chancery-project/chancery/policy/wasm/httpguard"
)

// Keys of Envoy's filter state.
const (
	// IDKey holds a connection's ID. The outer end must pass it on to the inner end as OuterKey.
	IDKey    = "wasm." + idProperty
	OuterKey = "chancery.outer"

	idProperty, stateProperty = "chancery_hop", "chancery_hop_state"
	// filterState starts the path of a property that another filter has set.
	filterState = "filter_state\x00"
)

// Delay is how long the filter waits for a client's first bytes, and before it closes an end.
const Delay = time.Second

// The timer runs only while a connection waits for Delay.
const (
	tickMillis = 50
	delayTicks = int(Delay / time.Millisecond / tickMillis)
)

// The flags of a connection.
const (
	ended     = 1 << iota // it has passed on all that its upstream sent
	outerGone             // the outer end has closed
	innerGone             // the inner end has closed
	detecting             // it holds the client's bytes back
)

// The module's memory. Pages take no room until they are written.
const (
	resultAt = 0 // where host functions write the address of their result
	sizeAt   = 4 // and its size
	idAt     = 8

	// The state of the selected connection, which Envoy stores as stateProperty.
	outerAt, innerAt, flagsAt, stateSize = 12, 16, 20, 12

	clockAt     = 24 // the number of ticks
	detectingAt = 28 // the number of connections with that flag
	// The queue is a ring of the connections that wait for Delay. An entry has an ID and the tick at which it is due.
	headAt, tailAt       = 32, 36
	entrySize, queueSize = 8, 8 * wasm.PageSize

	textsAt  = 64
	tableAt  = 512
	bufferAt = 4 << 10 // holds the result of each host function
	queueAt  = wasm.PageSize
	pages    = (queueAt + queueSize) / wasm.PageSize
)

// Constants of the Proxy-Wasm ABI.
const (
	actionContinue, actionPause = 0, 1
	downstreamData              = 2 // a buffer type
	downstream                  = 2 // a stream type
)

// The imported functions, by index. Each returns 0 on success.
const (
	getProperty = iota
	setProperty
	getBufferBytes
	setEffectiveContext
	continueStream
	closeStream
	setTickPeriod
)

var texts = wasm.Texts{Address: textsAt, All: []string{
	idProperty, stateProperty, protocolProperty, filterState + OuterKey, filterState + DetectKey,
	HTTP1, HTTP2, TLS, Other, Late, httpguard.StateProperty, httpguard.Passed,
}}

// Module returns the filter, for version 0.2.1 of the Proxy-Wasm ABI. Callers must not change it.
var Module = sync.OnceValue(func() []byte {
	return wasm.Assemble(
		[]wasm.Function{
			getProperty:         {Name: "proxy_get_property", Parameters: 4, Results: 1},
			setProperty:         {Name: "proxy_set_property", Parameters: 4, Results: 1},
			getBufferBytes:      {Name: "proxy_get_buffer_bytes", Parameters: 5, Results: 1},
			setEffectiveContext: {Name: "proxy_set_effective_context", Parameters: 1, Results: 1},
			continueStream:      {Name: "proxy_continue_stream", Parameters: 1, Results: 1},
			closeStream:         {Name: "proxy_close_stream", Parameters: 1, Results: 1},
			setTickPeriod:       {Name: "proxy_set_tick_period_milliseconds", Parameters: 1, Results: 1},
		},
		[]wasm.Function{
			{Name: "proxy_abi_version_0_2_1"},
			{Name: "proxy_on_context_create", Parameters: 2},
			{Name: "proxy_on_memory_allocate", Parameters: 1, Results: 1, Body: wasm.Constant(bufferAt)},
			{Name: "proxy_on_new_connection", Parameters: 1, Results: 1, Locals: 2, Body: onNewConnection()},
			{Name: "proxy_on_downstream_data", Parameters: 3, Results: 1, Locals: 2, Body: onData()},
			{Name: "proxy_on_upstream_connection_close", Parameters: 2, Body: onUpstreamEnd()},
			{Name: "proxy_on_downstream_connection_close", Parameters: 2, Locals: 2, Body: onClose()},
			{Name: "proxy_on_tick", Parameters: 1, Locals: 1, Body: onTick()},
		},
		pages, []wasm.Segment{texts.Segment(), automaton().Segment(tableAt)},
	)
})

// self is the first parameter of each callback, the ID of its connection or its timer.
const self = 0

// found reads a property into the buffer, and yields whether it exists.
func found(path string) wasm.Code {
	return wasm.IsZero(wasm.Call(getProperty, texts.Of(path), wasm.Constant(resultAt), wasm.Constant(sizeAt)))
}

func store(property string, value wasm.Code) wasm.Code {
	return wasm.Drop(wasm.Call(setProperty, texts.Of(property), value))
}

// withState loads the state of the selected connection, runs the body, and saves the state.
func withState(body ...wasm.Code) wasm.Code {
	var load wasm.Code
	for at := 0; at < stateSize; at += 4 {
		load = append(load, wasm.SetWord(outerAt+at, wasm.Word(bufferAt+at))...)
	}
	return wasm.When(found(stateProperty), load, slices.Concat(body...), saveState())
}

func saveState() wasm.Code { return store(stateProperty, wasm.Span(outerAt, stateSize)) }

// withConnection selects the connection whose ID is in a local, and runs the body with its state, if it still exists.
func withConnection(local byte, body ...wasm.Code) wasm.Code {
	return wasm.When(wasm.Get(local),
		wasm.When(wasm.IsZero(wasm.Call(setEffectiveContext, wasm.Get(local))), withState(body...)))
}

// has yields whether the flags among some are exactly those of want.
func has(some, want int) wasm.Code {
	return wasm.Is(wasm.And(wasm.Word(flagsAt), wasm.Constant(some)), want)
}

func setFlag(flag int) wasm.Code {
	return wasm.SetWord(flagsAt, wasm.Or(wasm.Word(flagsAt), wasm.Constant(flag)))
}

func clearFlag(flag int) wasm.Code {
	return wasm.SetWord(flagsAt, wasm.And(wasm.Word(flagsAt), wasm.Constant(0xff&^flag)))
}

func increase(at, by int) wasm.Code {
	return wasm.SetWord(at, wasm.Add(wasm.Word(at), wasm.Constant(by)))
}

// advance moves the head or the tail of the queue to the next entry.
func advance(at int) wasm.Code {
	return wasm.SetWord(at, wasm.Remainder(wasm.Add(wasm.Word(at), wasm.Constant(entrySize)), wasm.Constant(queueSize)))
}

var queueIsEmpty = wasm.Equal(wasm.Word(headAt), wasm.Word(tailAt))

// later makes onTick look at the connection whose ID is in a local, after Delay.
func later(local byte) wasm.Code {
	field := func(at int) wasm.Code { return wasm.Add(wasm.Word(tailAt), wasm.Constant(queueAt+at)) }
	return slices.Concat(
		wasm.When(queueIsEmpty, wasm.SetWord(headAt, wasm.Constant(0)), wasm.SetWord(tailAt, wasm.Constant(0)),
			wasm.SetWord(clockAt, wasm.Constant(0)), wasm.Drop(wasm.Call(setTickPeriod, wasm.Constant(tickMillis)))),
		wasm.StoreWord(field(0), wasm.Get(local)),
		wasm.StoreWord(field(4), wasm.Add(wasm.Word(clockAt), wasm.Constant(delayTicks))),
		advance(tailAt),
	)
}

// onNewConnection publishes the connection's ID, links it to its outer end if it has one, and starts the detection if
// DetectKey asks for that.
func onNewConnection() wasm.Code {
	const outer, action = 1, 2 // locals, which start at 0
	return slices.Concat(
		wasm.SetWord(idAt, wasm.Get(self)), store(idProperty, wasm.Span(idAt, 4)),
		wasm.When(found(filterState+OuterKey), wasm.Set(outer, wasm.Word(bufferAt))),
		wasm.SetWord(outerAt, wasm.Get(outer)), wasm.SetWord(innerAt, wasm.Constant(0)),
		wasm.SetWord(flagsAt, wasm.Constant(0)),
		wasm.When(found(filterState+DetectKey), startDetecting(), wasm.Set(action, wasm.Constant(actionPause))),
		saveState(),
		// An earlier inner end may have failed, before the outer one tried again.
		withConnection(outer, wasm.SetWord(innerAt, wasm.Get(self)), clearFlag(innerGone)),
		wasm.Get(action),
	)
}

// onUpstreamEnd notes that the connection has got all of its upstream's data. Envoy has yet to write the last of it, so
// the connection cannot close here.
func onUpstreamEnd() wasm.Code {
	return withState(setFlag(ended), wasm.When(has(innerGone, innerGone), later(self)))
}

// onClose tells the connection's other ends that it has closed.
func onClose() wasm.Code {
	const outer, inner = 2, 3 // locals
	return slices.Concat(
		withState(wasm.When(has(detecting, detecting), stopDetecting()),
			wasm.Set(outer, wasm.Word(outerAt)), wasm.Set(inner, wasm.Word(innerAt))),
		withConnection(inner, setFlag(outerGone), later(inner)),
		withConnection(outer, wasm.When(wasm.Equal(wasm.Word(innerAt), wasm.Get(self)), setFlag(innerGone), later(outer))),
	)
}

// onTick handles the connections that are due. Closing one loses no data that could still be delivered:
//
//   - An outer end closes only once it has got all that the inner end sent, and Envoy writes that first.
//   - An inner end closes only if its upstream has not ended. The outer end has then failed or been reset.
func onTick() wasm.Code {
	const id = 1 // a local
	field := func(at int) wasm.Code { return wasm.LoadWord(queueAt+at, wasm.Word(headAt)) }
	abandoned := wasm.Or(has(outerGone|ended, outerGone), has(innerGone|ended, innerGone|ended))
	return slices.Concat(
		increase(clockAt, 1),
		wasm.While(wasm.IsZero(wasm.Or(queueIsEmpty, wasm.Less(wasm.Word(clockAt), field(4)))),
			wasm.Set(id, field(0)), advance(headAt),
			withConnection(id,
				wasm.When(abandoned, wasm.Drop(wasm.Call(closeStream, wasm.Constant(downstream)))),
				wasm.When(has(detecting|outerGone, detecting), giveUp()))),
		// Inbound and outbound listeners each have a timer, and the last connection may have selected the other.
		wasm.When(queueIsEmpty, wasm.Drop(wasm.Call(setEffectiveContext, wasm.Get(self))),
			wasm.Drop(wasm.Call(setTickPeriod, wasm.Constant(0)))),
	)
}
