package ecds

import (
	"context"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	filterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/wasm/v3"
	wasmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/wasm/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// The agent closes a proxy's connection by an order, which names the connection's handle. It sends the orders as the
// configuration of the WebAssembly filter closer.Filter, so each batch of orders is an ECDS update of that filter.
// The orders to mark a connection reach closer.MarkFilter in the same way.

const (
	// closeDelay is how long orders are collected into one update of the filter.
	closeDelay = 250 * time.Millisecond
	// maxUnsent is how long an update waits for the previous one to be sent to a proxy that reads slowly.
	maxUnsent = 2 * time.Second
)

// orders holds a workload's orders for one filter. It is guarded by the workload's lock. An order that gets lost is
// given again at the connection's next report, so nothing waits for an ACK.
type orders struct {
	name    string                 // of the filter
	pending closer.Orders          // for the next update
	handles map[closer.Handle]bool // those in pending; all streams of a connection have the same handle
	taken   chan struct{}          // closed when pending becomes the filter
	filter  *resource              // with the latest orders; nil until it is requested
	since   time.Time              // when filter was built
}

// close orders the workload's proxies to close a connection, and reports whether the order is new. If the next update
// is full it waits for the one after that, so that many orders cannot displace an earlier one.
func (w *Workload) close(ctx context.Context, h closer.Handle, reason string) (bool, error) {
	for {
		fresh, full := w.order(&w.closing, h, reason)
		if full == nil {
			return fresh, nil
		}
		if !clock.Await(ctx, full) {
			return false, ctx.Err()
		}
	}
}

// Closer returns a function that orders a workload's proxies to close the connection with a handle.
func Closer(w *Workload) func(_ context.Context, handle [12]byte, reason string) error {
	return func(ctx context.Context, handle [12]byte, reason string) error {
		_, err := w.close(ctx, handle, reason)
		return err
	}
}

// order adds an order to the next update. If that is full, it returns a channel that is closed when there is room.
func (w *Workload) order(c *orders, h closer.Handle, reason string) (fresh bool, full <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.handles == nil {
		c.handles = map[closer.Handle]bool{}
		c.taken = make(chan struct{})
		time.AfterFunc(closeDelay, func() { w.sendOrders(c) })
	}
	if c.handles[h] {
		return false, nil
	}
	if !c.pending.Add(h, reason) {
		return false, c.taken
	}
	c.handles[h] = true
	return true, nil
}

// sendOrders makes the pending orders the filter's next version. It first gives each stream up to maxUnsent to get the
// current version, whose orders would otherwise be lost.
func (w *Workload) sendOrders(c *orders) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(c.since) < maxUnsent && w.hasUnsentOrders(c) {
		time.AfterFunc(closeDelay, func() { w.sendOrders(c) })
		return
	}
	close(c.taken)
	*c = orders{name: c.name, filter: filterWith(c.name, c.pending), since: time.Now()}
	w.wake()
}

// hasUnsentOrders reports whether a stream has yet to get the current filter. mu is held.
func (w *Workload) hasUnsentOrders(c *orders) bool {
	for _, p := range w.processes {
		for sub := range p.streams {
			if e := sub.Names[c.name]; e != nil && e.Sent != c.filter {
				return true
			}
		}
	}
	return false
}

// resource returns the current version of the filter.
func (c *orders) resource() *resource {
	if c.filter == nil {
		c.filter = filterWith(c.name, nil)
	}
	return c.filter
}

// filterWith returns closer.Filter or closer.MarkFilter, with some orders as its configuration.
func filterWith(name string, orders closer.Orders) *resource {
	code := closer.Module()
	onFailure := wasmv3.FailurePolicy_FAIL_CLOSED
	if name == closer.MarkFilter {
		code = closer.Marker()
		onFailure = wasmv3.FailurePolicy_FAIL_OPEN
	}
	module := &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: code}}
	// Encoding these messages cannot fail: their only text is constant.
	configuration, _ := envoy.Pack(wrapperspb.Bytes(orders))
	config, _ := envoy.Pack(&filterv3.Wasm{Config: &wasmv3.PluginConfig{
		Name: name, Configuration: configuration, FailurePolicy: onFailure,
		Vm: &wasmv3.PluginConfig_VmConfig{VmConfig: &wasmv3.VmConfig{
			Runtime: "envoy.wasm.runtime.v8",
			Code:    &corev3.AsyncDataSource{Specifier: &corev3.AsyncDataSource_Local{Local: module}},
		}},
	}})
	r, _ := pack(name, scope{}, &corev3.TypedExtensionConfig{TypedConfig: config})
	return r
}
