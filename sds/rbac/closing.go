package rbac

import (
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	filterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/wasm/v3"
	wasmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/wasm/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/wasm/closer"
	"github.com/chancery-project/chancery/policy/envoy"
)

// closeDelay is how long orders are collected into one update of the filter.
const closeDelay = 250 * time.Millisecond

// closing holds a workload's orders to close connections. It is guarded by the workload's lock. An order that gets lost
// is given again at the connection's next report, so nothing waits for an ACK.
type closing struct {
	pending closer.Orders
	filter  *resource // with the latest orders; nil until it is requested
}

// close orders the workload's proxies to close a connection, and reports whether the order was taken.
func (w *Workload) close(h closer.Handle, reason string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.closing.pending) == 0 {
		time.AfterFunc(closeDelay, w.sendOrders)
	}
	return w.closing.pending.Add(h, reason)
}

func (w *Workload) sendOrders() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closing = closing{filter: closerWith(w.closing.pending)}
	w.wake()
}

// resource returns the current version of the filter.
func (c *closing) resource() *resource {
	if c.filter == nil {
		c.filter = closerWith(nil)
	}
	return c.filter
}

func closerWith(orders closer.Orders) *resource {
	module := &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: closer.Module()}}
	// Encoding these messages cannot fail: their only text is constant.
	configuration, _ := envoy.Pack(wrapperspb.Bytes(orders))
	config, _ := envoy.Pack(&filterv3.Wasm{Config: &wasmv3.PluginConfig{
		Name: closer.Filter, Configuration: configuration, FailurePolicy: wasmv3.FailurePolicy_FAIL_CLOSED,
		Vm: &wasmv3.PluginConfig_VmConfig{VmConfig: &wasmv3.VmConfig{
			Runtime: "envoy.wasm.runtime.v8",
			Code:    &corev3.AsyncDataSource{Specifier: &corev3.AsyncDataSource_Local{Local: module}},
		}},
	}})
	r, _ := pack(closer.Filter, scope{}, &corev3.TypedExtensionConfig{TypedConfig: config})
	return r
}
