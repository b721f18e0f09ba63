package httpguard

import (
	"bufio"
	"bytes"
	"context"
	"net/http"
	"slices"
	"testing"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
)

// host runs the real module, and plays Envoy's part for one connection or tunnel at a time.
type host struct {
	module     api.Module
	properties map[string][]byte
	buffer     []byte
	closed     bool
}

func newHost(t testing.TB) *host {
	h := new(host)
	ctx := context.Background()
	runtime := wazero.NewRuntime(ctx)
	t.Cleanup(func() { runtime.Close(ctx) })
	compiled, err := runtime.CompileModule(ctx, Module())
	if err != nil {
		t.Fatal(err)
	}
	env := runtime.NewHostModuleBuilder("env")
	for _, f := range compiled.ImportedFunctions() {
		_, name, _ := f.Import()
		call := func(_ context.Context, stack []uint64) { stack[0] = h.serve(name, stack) }
		env.NewFunctionBuilder().WithGoFunction(api.GoFunc(call), f.ParamTypes(), f.ResultTypes()).Export(name)
	}
	if _, err = env.Instantiate(ctx); err == nil {
		h.module, err = runtime.InstantiateModule(ctx, compiled, wazero.NewModuleConfig())
	}
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// serve implements an imported function, and returns its status.
func (h *host) serve(name string, stack []uint64) uint64 {
	memory := h.module.Memory()
	arg := func(i int) uint32 { return api.DecodeU32(stack[i]) }
	read := func(i int) []byte {
		data, _ := memory.Read(arg(i), arg(i+1))
		return bytes.Clone(data)
	}
	result := func(i int, data []byte) uint64 {
		if data == nil {
			return notFound
		}
		if !memory.Write(bufferAt, data) || !memory.WriteUint32Le(arg(i+1), uint32(len(data))) {
			panic(name + ": the result does not fit")
		}
		return 0
	}
	switch name {
	case "proxy_get_property":
		return result(2, h.properties[string(read(0))])
	case "proxy_set_property":
		h.properties[string(read(0))] = read(2)
	case "proxy_get_buffer_bytes":
		return result(3, h.buffer[arg(1):min(int(arg(1)+arg(2)), len(h.buffer))])
	case "proxy_get_header_map_value":
		return result(3, map[string][]byte{":method": []byte("CONNECT")}[string(read(1))])
	case "proxy_close_stream":
		h.closed = true
	case "proxy_log":
	default:
		panic("unexpected call of " + name)
	}
	return 0
}

// forward passes a stream through a filter in two parts, and returns what the application receives.
func (h *host) forward(t *testing.T, tunnel bool, stream []byte, split int) (received []byte) {
	call := func(name string) uint64 {
		action, err := h.module.ExportedFunction(name).Call(t.Context(), 1, uint64(len(h.buffer)), 0)
		if err != nil {
			t.Fatal(err)
		}
		return action[0]
	}
	h.properties = map[string][]byte{}
	h.closed = false
	onData := "proxy_on_downstream_data"
	if tunnel {
		call("proxy_on_request_headers")
		onData = "proxy_on_request_body"
	}
	for _, h.buffer = range [][]byte{stream[:split], stream[split:]} {
		if call(onData) == actionContinue {
			received = append(received, h.buffer...)
		}
		if h.closed {
			break
		}
	}
	return received
}

// FuzzGuard checks the WebAssembly module against net/http, and against the automaton from which it is built.
func FuzzGuard(f *testing.F) {
	for _, lines := range firstLines {
		for _, line := range lines {
			f.Add([]byte(line), uint16(len(line)/2))
		}
	}
	h := newHost(f)
	f.Fuzz(func(t *testing.T, line []byte, split uint16) {
		// The fuzzer need not find the end of a request by itself.
		for _, end := range []string{"", " HTTP/1.1\r\n", " / HTTP/1.0\n"} {
			stream := slices.Concat(line, []byte(end+"Host: web\r\n\r\n"))
			state := start
			for _, c := range stream {
				state = state.next(c)
			}
			_, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(bytes.TrimLeft(stream, "\r\n"))))
			for _, tunnel := range []bool{false, true} {
				received := h.forward(t, tunnel, stream, int(split)%len(stream))
				switch {
				case h.closed != (state.verdict == isHTTP):
					t.Fatalf("%q: closed: %t, but the verdict is %d", stream, h.closed, state.verdict)
				case !h.closed && !bytes.Equal(received, stream):
					t.Fatalf("%q is not closed, but arrives as %q", stream, received)
				case err == nil && (!h.closed || bytes.Contains(bytes.TrimLeft(received, "\r\n"), []byte("\n"))):
					t.Fatalf("net/http reads %q as a request, and %q arrives", stream, received)
				}
			}
		}
	})
}
