package closer

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/chancery-project/chancery/policy/wasm"
)

// The marker works like the closer, but only writes to a connection's filter state, by which an access log then selects
// the connection. It is a module of its own, because another closer would get another VM, and could not close the
// connections from before an upgrade or a rollback.

// MarkFilter is the ECDS name of the marker.
const MarkFilter = "chancery.tcp.mark"

// Keys of Envoy's filter state, which the marker writes.
const (
	// MarkHandleKey holds a connection's Handle in the marker's VM.
	MarkHandleKey = "wasm.chancery_mark_handle"
	// MarkKey holds a Mark's Shown and Time. It starts with ShownPrefix if the connection is to be logged.
	MarkKey, ShownPrefix = "wasm.chancery_mark", "+"

	// These hold its other fields.
	DenyKey, AllowKey, AuditKey = "wasm.chancery_mark_deny", "wasm.chancery_mark_allow", "wasm.chancery_mark_audit"
	WhyKey                      = "wasm.chancery_mark_why"
)

// markKeys are in the order of Mark.Text.
var markKeys = []string{MarkKey, DenyKey, AllowKey, AuditKey, WhyKey}

// Mark says that enforcing a dry run would close a connection.
type Mark struct {
	Shown bool      // the proxy logs the connection at each of its reports
	Time  time.Time // when it was last marked as shown, in milliseconds; zero if it never was
	// Deny, Allow and Audit are the values of the log's fields for dry runs and audits. Why is the reason to close.
	Deny, Allow, Audit, Why string
}

// Text returns what an order for the marker has in place of a reason: each value after its length. It cuts long values.
func (m Mark) Text() string {
	state := "-"
	if m.Shown {
		state = ShownPrefix
	}
	var text []byte
	for i, value := range []string{fmt.Sprint(state, m.Time.UnixMilli()), m.Deny, m.Allow, m.Audit, m.Why} {
		room := maxReason - len(text) - (len(markKeys) - i) // each remaining value needs a byte for its length
		value = value[:min(len(value), room)]
		text = append(append(text, byte(len(value))), value...)
	}
	return string(text)
}

// ParseMark returns Shown and Time from a value of MarkKey, or the zero Mark.
func ParseMark(state string) Mark {
	n, err := strconv.ParseInt(state[min(1, len(state)):], 10, 64)
	if err != nil {
		return Mark{}
	}
	return Mark{Shown: state[:1] == ShownPrefix, Time: time.UnixMilli(n)}
}

// Marker returns the marker, for version 0.2.1 of the Proxy-Wasm ABI. Callers must not change it.
var Marker = sync.OnceValue(func() []byte {
	const cursor = 3 // a local, with the offset of the next value
	const keysAt = pages * wasm.PageSize
	property := func(key string) []byte { return []byte(key[len("wasm."):]) }
	names := []wasm.Segment{{Address: handlePropertyAt, Data: property(MarkHandleKey)}}
	store := wasm.Set(cursor, wasm.Add(wasm.Get(orderOffset), wasm.Constant(reasonOffset)))
	for i, key := range markKeys {
		name := wasm.Segment{Address: keysAt + 32*i, Data: property(key)}
		names = append(names, name)
		length := wasm.Load(ordersAt, wasm.Get(cursor))
		store = slices.Concat(store,
			wasm.Drop(wasm.Call(setProperty, wasm.Span(name.Address, len(name.Data)),
				wasm.Add(wasm.Get(cursor), wasm.Constant(ordersAt+1)), length)),
			wasm.Set(cursor, wasm.Add(wasm.Add(wasm.Get(cursor), wasm.Constant(1)), length)))
	}
	return assemble(names, pages+1, 2, store)
})
