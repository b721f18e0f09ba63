// Package closer is the Envoy network filter that closes single connections when the agent orders it.
//
// Envoy checks a connection only against the filters that it started with, and can drain only whole filter chains, whose
// clients it cannot tell apart before the handshake. So this WebAssembly filter gives each connection a handle, which
// Envoy reports to the agent in an access log. The agent sends a new version of the filter whose configuration lists
// handles. All versions share one VM on each worker thread, so the new one can close the connections of the earlier ones.
// The filter sees no data. A second filter, the marker, has connections logged in the same way.
package closer

import (
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/policy/wasm"
)

// Filter is the ECDS name of the filter.
const Filter = "chancery.tcp.close"

// HandshakeTimeout is the transport_socket_connect_timeout that the filter's TLS chains need. A connection keeps the
// CRLs and network filters that it was accepted with, and has no identity to decide on before its handshake.
const HandshakeTimeout = 10 * time.Second

// Names by which a proxy shows the agent the certificates of its peers.
const (
	// PeersLog is the access log whose reports have the peer's certificate in LeafTag. BoundPeersLog takes its place
	// where the proxy accepts each trust domain only under its own roots.
	PeersLog, BoundPeersLog = "chancery-peers", "chancery-bound-peers"
	LeafTag                 = "leaf"
	// CheckFilter is the ECDS name of the HTTP filter that checks a client's certificate.
	CheckFilter = "chancery.http.revoked"
	// BeganKey is the filter state that it needs: when the connection began, in Unix seconds. BoundSuffix follows where
	// BoundPeersLog is used.
	BeganKey, BoundSuffix = "chancery.began", "b"
)

// Names by which a proxy tells a revocation from other denials.
const (
	// RevokedPeer starts the reason of each order that closes a connection because its peer is revoked.
	RevokedPeer = "the peer's "
	// RevokedKey is the key, in the dynamic metadata of CheckFilter, that says why it has refused a request.
	RevokedKey = "reason"
)

// Keys of Envoy's filter state.
const (
	// HandleKey holds a connection's Handle.
	HandleKey = "wasm." + handleProperty
	// ReasonKey holds the reason of the order that closed it.
	ReasonKey = "wasm." + reasonProperty

	handleProperty, reasonProperty = "chancery_handle", "chancery_closed"
)

// Handle identifies a connection: eight random bytes of its VM, and its context ID. It is not reused, so an order that
// arrives late, twice or at another proxy closes nothing.
type Handle [12]byte

// Orders is the filter's configuration. Each order is a Handle, the length of a reason, and the reason.
type Orders []byte

// Add appends an order, and reports whether there was room. It cuts a long reason.
func (o *Orders) Add(h Handle, reason string) bool {
	reason = reason[:min(len(reason), maxReason)]
	if len(*o)+reasonOffset+len(reason) > pages*wasm.PageSize-ordersAt {
		return false
	}
	*o = append(append(append(*o, h[:]...), byte(len(reason))), reason...)
	return true
}

// Offsets in a handle and in an order.
const (
	contextOffset = 8
	lengthOffset  = len(Handle{})
	reasonOffset  = lengthOffset + 1
	maxReason     = 255
)

// The module's memory. Pages take no room until they are written.
const (
	resultAt         = 0 // where host functions write the address of their result
	sizeAt           = 4 // and its size
	handleAt         = 8
	handlePropertyAt = 32
	reasonPropertyAt = 64
	ordersAt         = 128
	pages            = 32
)

// Constants of the Proxy-Wasm ABI.
const (
	actionContinue      = 0
	pluginConfiguration = 7 // a buffer type
	downstream          = 2 // a stream type
)

// The imported functions, by index.
const (
	randomGet = iota
	setProperty
	getBufferBytes
	setEffectiveContext
	closeStream
)

// Module returns the filter, for version 0.2.1 of the Proxy-Wasm ABI. Callers must not change it.
var Module = sync.OnceValue(func() []byte {
	names := []wasm.Segment{
		{Address: handlePropertyAt, Data: []byte(handleProperty)},
		{Address: reasonPropertyAt, Data: []byte(reasonProperty)},
	}
	return assemble(names, pages, 1, slices.Concat(
		wasm.Drop(wasm.Call(setProperty, wasm.Span(reasonPropertyAt, len(reasonProperty)),
			wasm.Add(wasm.Get(orderOffset), wasm.Constant(ordersAt+reasonOffset)), reasonLength())),
		wasm.Drop(wasm.Call(closeStream, wasm.Constant(downstream)))))
})

// assemble returns a module that runs carryOut for each order, with the order's connection selected. names are the
// names of its properties, of which the first holds the handle. locals includes orderOffset.
func assemble(names []wasm.Segment, pages, locals int, carryOut wasm.Code) []byte {
	return wasm.Assemble(
		[]wasm.Function{
			randomGet:           {Module: "wasi_snapshot_preview1", Name: "random_get", Parameters: 2, Results: 1},
			setProperty:         {Name: "proxy_set_property", Parameters: 4, Results: 1},
			getBufferBytes:      {Name: "proxy_get_buffer_bytes", Parameters: 5, Results: 1},
			setEffectiveContext: {Name: "proxy_set_effective_context", Parameters: 1, Results: 1},
			closeStream:         {Name: "proxy_close_stream", Parameters: 1, Results: 1},
		},
		[]wasm.Function{
			{Name: "proxy_abi_version_0_2_1"},
			{Name: "proxy_on_context_create", Parameters: 2},
			{Name: "proxy_on_memory_allocate", Parameters: 1, Results: 1, Body: wasm.Constant(ordersAt)},
			{Name: "proxy_on_new_connection", Parameters: 1, Results: 1, Body: onNewConnection(names[0])},
			{Name: "proxy_on_configure", Parameters: 2, Results: 1, Locals: locals, Body: onConfigure(carryOut)},
		},
		pages, names,
	)
}

// onNewConnection stores the connection's handle. The VM's first connection draws the eight random bytes.
func onNewConnection(property wasm.Segment) wasm.Code {
	const context = 0 // the parameter
	return slices.Concat(
		wasm.When(wasm.IsZero(wasm.Or(wasm.Word(handleAt), wasm.Word(handleAt+4))),
			wasm.Drop(wasm.Call(randomGet, wasm.Span(handleAt, contextOffset)))),
		wasm.StoreWord(wasm.Constant(handleAt+contextOffset), wasm.Get(context)),
		wasm.Drop(wasm.Call(setProperty, wasm.Span(property.Address, len(property.Data)),
			wasm.Span(handleAt, len(Handle{})))),
		wasm.Constant(actionContinue),
	)
}

// orderOffset is the local of onConfigure with the offset of the current order. It starts at 0.
const orderOffset = 2

// reasonLength reads the length of the current order's reason.
func reasonLength() wasm.Code { return wasm.Load(ordersAt+lengthOffset, wasm.Get(orderOffset)) }

// onConfigure carries out the orders for this VM's connections that are still open.
func onConfigure(carryOut wasm.Code) wasm.Code {
	const size = 1 // a parameter
	field := func(at int) wasm.Code { return wasm.LoadWord(ordersAt+at, wasm.Get(orderOffset)) }
	success := wasm.Constant(1)
	return slices.Concat(
		wasm.When(wasm.IsZero(wasm.Get(size)), wasm.Exit(success)),
		wasm.When(wasm.Call(getBufferBytes, wasm.Constant(pluginConfiguration), wasm.Constant(0), wasm.Get(size),
			wasm.Constant(resultAt), wasm.Constant(sizeAt)), wasm.Exit(success)),
		// For each order with this VM's random bytes, select its connection. A host function returns 0 on success.
		wasm.While(wasm.Less(wasm.Get(orderOffset), wasm.Get(size)),
			wasm.When(wasm.And(wasm.Equal(field(0), wasm.Word(handleAt)), wasm.Equal(field(4), wasm.Word(handleAt+4))),
				wasm.When(wasm.IsZero(wasm.Call(setEffectiveContext, field(contextOffset))), carryOut)),
			wasm.Set(orderOffset,
				wasm.Add(wasm.Add(wasm.Get(orderOffset), wasm.Constant(reasonOffset)), reasonLength()))),
		success,
	)
}
