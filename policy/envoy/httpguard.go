package envoy

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	filterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/wasm/v3"
	wasmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/wasm/v3"

	"github.com/chancery-project/chancery/policy/wasm/httpguard"
)

// HTTPGuard returns a network filter that closes a connection whose first line is an HTTP request. A port whose
// protocol is detected needs it in each TCP chain, or a client could avoid the HTTP filters by waiting. It must come
// directly before the TCP proxy, because a later filter that holds data back would make it read the same bytes twice.
func HTTPGuard() (*listenerv3.Filter, error) {
	return WasmFilter("chancery.http_guard", httpguard.Module())
}

// WasmFilter returns a network filter that runs a WebAssembly module.
func WasmFilter(name string, code []byte) (*listenerv3.Filter, error) {
	module := &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: code}}
	a, err := Pack(&filterv3.Wasm{Config: &wasmv3.PluginConfig{
		Name: name, FailurePolicy: wasmv3.FailurePolicy_FAIL_CLOSED,
		Vm: &wasmv3.PluginConfig_VmConfig{VmConfig: &wasmv3.VmConfig{
			Runtime: "envoy.wasm.runtime.v8",
			Code:    &corev3.AsyncDataSource{Specifier: &corev3.AsyncDataSource_Local{Local: module}},
		}},
	}})
	return &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: a}}, err
}
